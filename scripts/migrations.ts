// `npm run migrations [-- folder…]` runs drizzle-kit for each `schema.ts` under durable-objects/,
// or for those in the given folders. It writes the SQL into `migrations/` beside the schema, with
// an `index.ts` to pass to `Tables` (durable-objects/core/tables.ts).

import { execFileSync } from 'node:child_process'
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, dirname, posix } from 'node:path'
import { installFolder } from './install-folder.ts'
import { withoutTier } from './layout.ts'
import { withForwardSlashes } from './paths.ts'

const ROOT = 'durable-objects'
const DRIZZLE_KIT = 'scripts/drizzle/node_modules/drizzle-kit/bin.cjs'
const BIOME = 'node_modules/@biomejs/biome/bin/biome'

/**
 * A rowid table needs a separate index for its primary key, unless the key is a single integer.
 * Cloudflare bills each write to that index as an additional row. drizzle-kit cannot write WITHOUT
 * ROWID, so it is added here.
 */
function withoutRowIds(sql: string): string {
  return sql.replace(/^CREATE TABLE .*\n(?:\t.*\n)+\)/gm, (table) =>
    table.includes('PRIMARY KEY') && !table.includes('integer PRIMARY KEY')
      ? `${table} WITHOUT ROWID`
      : table,
  )
}

function generate(folder: string): void {
  // Objects store which steps they have run under this name, so it must never change.
  const name = posix.relative(ROOT, withoutTier(`${ROOT}/${folder}`))
  const out = `${ROOT}/${folder}/migrations`
  const files = () => globSync(`${out}/*.sql`).sort()
  const before = files()
  const options = {
    dialect: 'sqlite',
    casing: 'snake_case',
    schema: `${ROOT}/${folder}/schema.ts`,
    out,
  }

  const flags = Object.entries(options).map(([flag, value]) => `--${flag}=${value}`)
  execFileSync(process.execPath, [DRIZZLE_KIT, 'generate', ...flags, `--name=${basename(name)}`], {
    stdio: 'inherit',
  })

  const steps = files()
  for (const file of steps.slice(before.length)) {
    writeFileSync(file, withoutRowIds(readFileSync(file, 'utf8')))
  }

  const index = [
    '// Written by `npm run migrations`.\n',
    `/// <reference path="${posix.relative(out, ROOT)}/text-modules.d.ts" />`,
    ...steps.map((file, step) => `import step${step} from './${basename(file)}'`),
    `\nexport const migrations = { name: '${name}', steps: [${steps.map((_, step) => `step${step}`)}] }`,
  ]

  writeFileSync(`${out}/index.ts`, index.join('\n'))
  execFileSync(process.execPath, [BIOME, 'check', '--write', out], { stdio: 'inherit' })
}

installFolder('scripts/drizzle')

const chosen = process.argv.slice(2)
for (const folder of chosen.length > 0
  ? chosen
  : globSync('**/schema.ts', { cwd: ROOT }).map(dirname)) {
  generate(withForwardSlashes(folder))
}
