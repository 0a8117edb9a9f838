// Prints what the console at an address finds: the tone of its headline, and then each finding with its alerts.

const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");

async function main() {
  // The console's own modules, in a place where Node.js takes them for modules.
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "console-"));
  fs.cpSync(path.join(__dirname, "../../../node/daemon/src/admin/console"), folder, { recursive: true });
  fs.writeFileSync(path.join(folder, "package.json"), '{"type": "module"}');
  const [{ build }, { findings, headline }] = await Promise.all(["model", "findings"].map((name) => import(`${folder}/${name}.js`)));
  fs.rmSync(folder, { recursive: true });

  const model = build(await (await fetch(`http://${process.argv[2]}/console/overview`)).json());
  console.log(headline(model).tone);
  for (const { title, alerts } of findings(model)) console.log(title, ...alerts);
}

main();
