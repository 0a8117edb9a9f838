//! What the database needs for the rules: its settings, the tables' replica identities, a publication and a slot.
//!
//! What may be created is created. Everything else becomes a problem: a sentence that says what to do.

use std::collections::{BTreeSet, HashMap};

use anyhow::{Context as _, Result, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::{
    Job,
    changes::Lsn,
    postgres::{Postgres, Refusal, Row},
    rules::{NUMBER, Rule, TEXT, UUID},
};

/// The tables of the rules, as they are now.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// For each table and partition: the indexes of its rules.
    pub(super) relations: HashMap<u32, Vec<usize>>,
    /// For each rule.
    pub(super) shapes: Vec<Shape>,
    pub(super) problems: BTreeSet<String>,
}

/// What can change the rows of a rule without a trace in the log, such as a partition that is dropped, or a table that
/// takes the name of another.
#[derive(Clone, Debug, Default)]
pub(super) struct Shape {
    /// One word for each partition, each of the rule's columns, and the place in the publication.
    pub(super) words: BTreeSet<String>,
    /// Whether the rows may differ from those of the former shape. A new partition without rows changes nothing.
    pub(super) differs: bool,
    pub(super) is_partitioned: bool,
    /// What the columns hold, for [`Template::matches`](super::rules::Template::matches).
    pub(super) kinds: String,
}

/// A replication slot.
pub(super) struct Slot {
    pub(super) is_active: bool,
    pub(super) is_lost: bool,
    pub(super) confirmed: Lsn,
}

/// Checks the server and the user.
pub(super) async fn check_server(database: &mut Postgres) -> Result<()> {
    let sql = "SELECT current_setting('server_version_num'), current_setting('wal_level'),
               current_setting('synchronous_standby_names')";
    let row = database.row(sql).await?;
    ensure!(row.value::<u32>(0)? >= 140_000, "the database has to be PostgreSQL 14 or later");
    ensure!(row.text(1) == "logical", "wal_level is too low: run ALTER SYSTEM SET wal_level = logical; and restart");
    ensure!(
        !row.text(2).contains('*'),
        "with * in synchronous_standby_names, commits could wait for this command: name the standbys there"
    );
    Ok(())
}

/// Warns if nothing limits the log that a slot keeps.
pub(super) async fn warn_of_disk(database: &mut Postgres) -> Result<()> {
    if database.row("SHOW max_slot_wal_keep_size").await?.text(0) == "-1" {
        tracing::warn!("while no copy of this command runs, the log can fill the disk: set max_slot_wal_keep_size");
    }
    Ok(())
}

/// Returns the slot of this name, if there is one.
pub(super) async fn slot(database: &mut Postgres, name: &str) -> Result<Option<Slot>> {
    let sql = format!(
        "SELECT active, wal_status, confirmed_flush_lsn, plugin = 'pgoutput' AND database = current_database()
         FROM pg_replication_slots WHERE slot_name = '{name}'"
    );
    let Some(row) = database.rows(&sql).await?.pop() else { return Ok(None) };
    ensure!(row.text(3) == "t", "the slot {name} is for another database or program: choose another --name");
    Ok(Some(Slot {
        is_active: row.text(0) == "t",
        is_lost: row.text(1) == "lost",
        confirmed: row.value(2).unwrap_or_default(),
    }))
}

pub(super) async fn create_slot(database: &mut Postgres, name: &str) -> Result<()> {
    tracing::info!(name, "creating the replication slot; that waits for the transactions that are open");
    let created = database.run(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")).await;
    match created {
        // Another copy was first.
        Err(error) if Refusal::has_code(&error, "42710") => Ok(()),
        created => created.map(drop).context("cannot create the replication slot"),
    }
}

pub(super) async fn drop_slot(database: &mut Postgres, name: &str) -> Result<()> {
    database.rows(&format!("SELECT pg_drop_replication_slot('{name}')")).await.map(drop).context("cannot drop the slot")
}

/// Removes the slot and the publication.
pub(super) async fn remove(database: &mut Postgres, name: &str) -> Result<()> {
    match slot(database, name).await? {
        Some(Slot { is_active: true, .. }) => bail!("the slot {name} is in use: stop all copies of this command first"),
        Some(_) => drop_slot(database, name).await?,
        None => {}
    }
    let sql = format!("DROP PUBLICATION IF EXISTS \"{name}\"");
    database.rows(&sql).await.map(drop).with_context(|| format!("the slot is gone, but its owner has to run {sql};"))
}

/// Returns whether a table still exists.
pub(super) async fn exists(database: &mut Postgres, relation: u32) -> Result<bool> {
    Ok(!database.rows(&format!("SELECT FROM pg_class WHERE oid = {relation}")).await?.is_empty())
}

/// Returns whether a table is known to have no rows. It does not wait for a migration.
async fn is_empty(database: &mut Postgres, relation: &str) -> Result<bool> {
    match database.row(&format!("SET LOCAL lock_timeout = '100ms'; SELECT pg_relation_size({relation})")).await {
        Err(error) if error.is::<Refusal>() => Ok(false),
        size => Ok(size?.text(0) == "0"),
    }
}

impl Catalog {
    /// Checks the tables of the rules, and publishes those that are fit for it. `former` has the words of their shapes.
    pub(super) async fn read(database: &mut Postgres, job: &Job, former: &[BTreeSet<String>]) -> Result<Self> {
        let Job { name, rules, .. } = job;
        let mut catalog = Self::default();
        let mut publication = catalog.publication(database, name).await?;
        for (index, rule) in rules.iter().enumerate() {
            let (mut rows, known) = (describe(database, name, rule).await?, catalog.problems.len());
            let lacks = |rows: &[Row]| rows.iter().any(|row| row.text(PUBLISHED) != "t");
            let problems = problems(rule, &rows);
            // In a publication, a table without a replica identity refuses the updates of the application.
            if problems.is_empty() && lacks(&rows) {
                let table = rows[0].text(TABLE);
                let change =
                    if publication.is_some() { "ALTER PUBLICATION \"#\" ADD" } else { "CREATE PUBLICATION \"#\" FOR" };
                catalog.attempt(database, &format!("{} TABLE {table}", change.replace('#', name))).await?;
                publication = catalog.publication(database, name).await?;
                rows = describe(database, name, rule).await?;
                if lacks(&rows) && catalog.problems.len() == known {
                    catalog
                        .problems
                        .insert(format!("a part of {} is not in the publication {name}: add it", rule.table));
                }
            }
            catalog.problems.extend(problems);
            let mut shape = Shape::of(&rows, publication.as_deref().unwrap_or_default());
            let former = former.get(index).filter(|words| !words.is_empty() && words.is_subset(&shape.words));
            shape.differs = former.is_none() && !rows.is_empty();
            for row in &rows {
                catalog.relations.entry(row.value(ID)?).or_default().push(index);
                if former.is_some_and(|words| !shape.differs && !words.contains(&word(row))) {
                    shape.differs = !is_empty(database, row.text(ID)).await?;
                }
            }
            catalog.shapes.push(shape);
        }
        Ok(catalog)
    }

    /// Checks the publication. Returns a word that changes with its settings, if it exists.
    async fn publication(&mut self, database: &mut Postgres, name: &str) -> Result<Option<String>> {
        let sql = format!(
            "SELECT xmin, pubinsert AND pubupdate AND pubdelete AND pubtruncate AND NOT pubviaroot
             FROM pg_publication WHERE pubname = '{name}'"
        );
        let Some(row) = database.rows(&sql).await?.pop() else { return Ok(None) };
        self.problems.extend((row.text(1) != "t").then(|| {
            format!(
                "the publication leaves out changes: run ALTER PUBLICATION \"{name}\" SET \
                 (publish = 'insert, update, delete, truncate', publish_via_partition_root = false);"
            )
        }));
        Ok(Some(row.text(0).to_owned()))
    }

    async fn attempt(&mut self, database: &mut Postgres, sql: &str) -> Result<()> {
        match database.rows(&format!("SET LOCAL lock_timeout = '1s'; {sql}")).await {
            Ok(_) => tracing::info!(sql, "the publication has changed"),
            Err(error) if Refusal::has_code(&error, "42710") || Refusal::has_code(&error, "23505") => {}
            Err(error) if Refusal::has_code(&error, "55P03") => {
                self.problems.insert(format!("a lock on the table holds up {sql}: try again when that has ended"));
            }
            Err(error) if error.is::<Refusal>() => {
                _ = self.problems.insert(format!("{error}: let the table's owner run {sql};"))
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl Shape {
    fn of(rows: &[Row], publication: &str) -> Self {
        let Some(root) = rows.first() else { return Self::default() };
        let kind = |column: &str| match column.rsplit('-').next() {
            Some("20" | "21" | "23") => NUMBER,
            Some("2950") => UUID,
            _ => TEXT,
        };
        Self {
            words: rows.iter().map(word).chain([format!("{publication}:{}", root.text(COLUMNS))]).collect(),
            differs: false,
            is_partitioned: root.text(KIND) == "p",
            kinds: root.text(COLUMNS).split_terminator(',').map(kind).collect(),
        }
    }
}

fn word(row: &Row) -> String {
    [ID, PUBLISHED, HISTORY].map(|column| row.text(column)).join("/")
}

// The columns of `describe`.
const ID: usize = 0;
const TABLE: usize = 1;
const KIND: usize = 2;
const PUBLISHED: usize = 3;
/// It changes when a table is published, attached or rewritten, and so also when it was unlogged for a while.
const HISTORY: usize = 4;
const FILTERED: usize = 5;
const COLUMNS: usize = 6;
const MISSING: usize = 7;
const IDENTIFIED: usize = 8;

/// Returns a row for the table of a rule, and then for each of its partitions and children. It locks no table.
async fn describe(database: &mut Postgres, name: &str, rule: &Rule) -> Result<Vec<Row>> {
    let (table, columns) =
        (escape_literal(&rule.table), Vec::from_iter(rule.key.columns().map(escape_literal)).join(","));
    let sql = format!(
        "WITH RECURSIVE publication AS (SELECT oid, puballtables FROM pg_publication WHERE pubname = '{name}'),
         members AS (SELECT * FROM pg_publication_rel WHERE prpubid IN (SELECT oid FROM publication)),
         tree(id, depth, attached, has_published_parent) AS (
           SELECT to_regclass({table})::oid, 0, '', false UNION ALL
           SELECT inhrelid, depth + 1, pg_inherits.xmin::text, has_published_parent OR id IN (SELECT prrelid FROM members)
           FROM pg_inherits JOIN tree ON inhparent = id
         )
         SELECT c.oid, c.oid::regclass, CASE relpersistence WHEN 'p' THEN relkind::text END,
           member.oid IS NOT NULL OR relispartition AND has_published_parent OR true IN (SELECT puballtables FROM publication),
           concat_ws('-', member.oid, attached, relfilenode),
           coalesce(to_jsonb(member) ->> 'prqual', to_jsonb(member) ->> 'prattrs') IS NOT NULL, used.types, used.missing,
           relreplident = 'f' OR EXISTS (
             SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate
               AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
               AND (indkey::int2[])[0:indnkeyatts - 1] @> used.numbers)
         FROM tree JOIN pg_class c ON c.oid = id
         LEFT JOIN members member ON prrelid = c.oid,
         LATERAL (
           SELECT string_agg(concat(attnum, '-', atttypid), ',' ORDER BY place) AS types,
             min(wanted) FILTER (WHERE attnum IS NULL) AS missing,
             coalesce(array_agg(attnum) FILTER (WHERE attnum IS NOT NULL), '{{}}') AS numbers
           FROM unnest(ARRAY[{columns}]::text[]) WITH ORDINALITY AS w(wanted, place)
           LEFT JOIN pg_attribute ON attrelid = c.oid AND attname = wanted AND attnum > 0 AND attgenerated = ''
         ) used
         ORDER BY depth, c.oid"
    );
    database.rows(&sql).await.with_context(|| format!("cannot look up the table of the rule {rule}"))
}

fn problems(rule: &Rule, rows: &[Row]) -> Vec<String> {
    if rows.is_empty() {
        return vec![format!("there is no table {}: correct the rule {rule}", rule.table)];
    }
    let problem = |row: &Row| match (row.text(TABLE), row.text(KIND), row.text(MISSING)) {
        (table, kind, _) if !["r", "p"].contains(&kind) => Some(format!(
            "the log has no changes of {table}: a rule needs a table that is neither foreign nor unlogged"
        )),
        (_, _, column) if !column.is_empty() => Some(format!(
            "{} has no column {}, or a generated one: if it was renamed, correct the rule {rule}",
            rule.table,
            escape_identifier(column)
        )),
        (table, "r", _) if row.text(IDENTIFIED) != "t" => Some(format!(
            "the log lacks the old values for the rule {rule}: run ALTER TABLE {table} REPLICA IDENTITY FULL;"
        )),
        (table, ..) if row.text(FILTERED) == "t" => Some(format!(
            "the publication has only some rows or columns of {table}: publish all, or choose another --name"
        )),
        _ => None,
    };
    rows.iter().filter_map(problem).collect()
}
