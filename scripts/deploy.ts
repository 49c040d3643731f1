// `npm run deploy`: deploys this repository's edge by running `waypost deploy` with the settings in wrangler.toml. That file lists every
// Durable Object class, because `npm start` and the tests need them all. The deployed Worker contains only the features that FEATURES
// lists.

import { spawnSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { experimental_readRawConfig } from 'wrangler'
import { dist, root } from './paths.ts'

const { rawConfig } = experimental_readRawConfig({ config: join(root, 'wrangler.toml') })
const { main, build, assets, exports, durable_objects, ...settings } = rawConfig
const cwd = join(root, '.wrangler', 'application')
mkdirSync(cwd, { recursive: true })
writeFileSync(join(cwd, 'wrangler.json'), JSON.stringify(settings))
const args = [join(dist, 'cli', 'index.js'), 'deploy', ...process.argv.slice(2)]
process.exitCode = spawnSync(process.execPath, args, { cwd, stdio: 'inherit' }).status ?? 1
