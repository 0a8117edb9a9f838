//! Builds Lua 5.1.5 from the crate `lua-src`, with the changes in [`PATCHES`]. `LUA.md` lists the published faults of
//! this Lua, and how each is closed.

#[allow(dead_code, unreachable_pub, reason = "Lua itself keeps only one of the limits")]
#[path = "src/limits.rs"]
mod limits;

use std::{
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// A file of Lua, a text that occurs in it exactly once, and its replacement. `@` there stands for the text.
type Patch = (&'static str, &'static str, &'static str);

const PATCHES: &[Patch] = &[
    // Every byte of a string counts for its hash. Otherwise similar strings collide, and scripts become quadratic.
    ("lstring.c", "(l>>5)+1", "1"),
    // The name of a chunk stays on the stack while it is compiled, so that the collector cannot free it.
    (
        "lparser.c",
        "luaX_setinput(L, &lexstate, z, luaS_new(L, name));",
        "setsvalue2s(L, L->top, luaS_new(L, name));
         incr_top(L);
         luaX_setinput(L, &lexstate, z, rawtsvalue(L->top - 1));",
    ),
    ("lparser.c", "lua_assert(funcstate.prev == NULL);", "L->top--; @"),
    // Compiled code would run unchecked. It goes to the compiler like any text, which refuses it.
    ("ldo.c", "(c == LUA_SIGNATURE[0])", "((void)c, 0)"),
    // The least integer is a key like any other, and does not overflow.
    ("ltable.c", "cast(unsigned int, key-1)", "cast(unsigned int, key) - 1"),
    // A state has a ceiling for its memory, an allocator that ignores it, and a function that counts work on texts.
    ("lstate.h", "int gcstepmul;", "lu_mem ceiling; lu_mem tight; lua_Alloc insist; lua_Count count; @"),
    ("lstate.c", "g->gcstepmul = LUAI_GCMUL;", "@ g->ceiling = g->tight = MAX_LUMEM; g->insist = f; g->count = NULL;"),
    (
        "lapi.c",
        "LUA_API void lua_setallocf (",
        "LUA_API void lua_setlimits (lua_State *L, size_t ceiling, lua_Alloc insist, lua_Count count) {
           G(L)->ceiling = ceiling;
           G(L)->insist = insist;
           G(L)->count = count;
           luaC_fullgc(L);
         }
         @",
    ),
    // Where no protected call would catch the refusal of memory, Lua would end the process.
    ("lmem.c", "(*g->frealloc)(", "(*(L->errorJmp ? g->frealloc : g->insist))("),
    // All garbage is collected when half of the room under the ceiling is used, but not after less than a sixteenth.
    (
        "lgc.c",
        "#define setthreshold(g)  (g->GCthreshold = (g->estimate/100) * g->gcpause)",
        "static void setthreshold (global_State *g) {
           lu_mem usual = (g->estimate/100) * g->gcpause;
           lu_mem half = g->estimate < g->ceiling ? (g->ceiling - g->estimate)/2 : 0;
           g->tight = g->estimate + (half > g->ceiling/16 ? half : g->ceiling/16);
           g->GCthreshold = usual < g->tight ? usual : g->tight;
         }",
    ),
    ("lgc.c", "g->gcdept += g->totalbytes", "if (g->totalbytes >= g->tight) { luaC_fullgc(L); return; } @"),
    // One instruction can read a long text without allocating: to find its copy, to compare it, or as a number. That
    // work counts towards the next check for SCRIPT KILL.
    (
        "lstate.h",
        "struct lua_longjmp;",
        "@
         typedef void (*lua_Count) (lua_State *L, size_t bytes);
         #define countbytes(L,n) ((n) > SHORT_BYTES_MAX && G(L)->count ? G(L)->count(L, n) : (void)0)
         #define counttext(L,o) (ttisstring(o) ? countbytes(L, tsvalue(o)->len) : (void)0)",
    ),
    ("lstring.c", "for (l1=l; l1>=step;", "countbytes(L, l); @"),
    ("lvm.c", "l_strcmp(rawtsvalue(l), rawtsvalue(r)) < 0", "counttext(L, l), @"),
    ("lvm.c", "l_strcmp(rawtsvalue(l), rawtsvalue(r)) <= 0", "counttext(L, l), @"),
    ("lvm.c", "(b = luaV_tonumber(rb, &tempb))", "counttext(L, rb), counttext(L, rc), @"),
    ("lvm.h", "((o) = luaV_tonumber(o,n))", "counttext(L, o), @"),
];

/// The argument with which this program runs itself, to find the source.
const PROBE: &str = "probe";

fn main() -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let (probe, patched) = (out.join(PROBE), out.join("lua"));
    if env::args().any(|argument| argument == PROBE) {
        return lua_src::Build::new().out_dir(probe).opt_level("0").debug(false).try_build(lua_src::Lua51).map(drop);
    }
    println!("cargo::rerun-if-changed=build.rs");
    fs::create_dir_all(&patched)?;
    let mut build = cc::Build::new();
    for file in fs::read_dir(find_source(&probe)?)? {
        let file = file?;
        let copy = patched.join(file.file_name());
        fs::write(&copy, fs::read(file.path())?)?;
        if copy.extension().is_some_and(|extension| extension == "c") {
            build.file(copy);
        }
    }
    for (name, text, replacement) in PATCHES {
        let source = fs::read_to_string(patched.join(name))?;
        assert_eq!(source.matches(text).count(), 1, "{name} must have {text:?} once");
        fs::write(patched.join(name), source.replace(text, &replacement.replace('@', text)))?;
    }
    if env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some() {
        build.define("LUA_USE_APICHECK", None);
    }
    build.define("SHORT_BYTES_MAX", &*limits::SHORT_BYTES_MAX.to_string());
    // `mlua-sys` comes later on the linker's command line, and needs parts of the library, too.
    build.define("LUA_USE_POSIX", None).warnings(false).link_lib_modifier("+whole-archive").try_compile("lua")?;
    Ok(())
}

/// Returns the folder of Lua's source. `lua-src` only offers to compile it, so the compiler is asked what it has read.
fn find_source(probe: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let flags = format!("{} -MMD", env::var("CFLAGS").unwrap_or_default());
    let built = Command::new(env::current_exe()?).arg(PROBE).env("CFLAGS", flags).output()?;
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let files = fs::read_dir(probe.join("lib"))?.flatten().map(|file| file.path());
    let rule = files.into_iter().find(|path| path.to_string_lossy().ends_with("lapi.d"));
    // A rule of Make, in which a backslash precedes each blank of a path.
    let rule = fs::read_to_string(rule.ok_or("the compiler has listed no files")?)?.replace("\\ ", "\0");
    let source = rule.split_whitespace().find_map(|path| path.strip_suffix("lapi.c"));
    Ok(source.ok_or("the compiler has not listed lapi.c")?.replace('\0', " ").into())
}
