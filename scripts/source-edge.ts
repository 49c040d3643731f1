// What `npm start` and the tests need to run the edge from its sources, which is quicker than
// building it: the configuration in wrangler.toml, and the options to bundle it with.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { BuildOptions } from 'esbuild'
import { parse } from 'smol-toml'
import { LAZY_MODULES_FLAG } from '../cli/local-edge/local-edge.ts'
import type { WorkerConfig } from '../cli/local-edge/miniflare.ts'
import { root } from './paths.ts'

export interface SourceConfig extends WorkerConfig {
  readonly vars: Readonly<Record<string, string | number>>
}

/** Reads wrangler.toml with the parser that wrangler uses. Loading wrangler would take a second. */
export function sourceConfig(repository = root): SourceConfig {
  const text = readFileSync(join(repository, 'wrangler.toml'), 'utf8')
  const config = parse(text) as unknown as SourceConfig

  return {
    name: config.name,
    compatibility_date: config.compatibility_date,
    // That flag belongs with the modules of a deploy.
    compatibility_flags: config.compatibility_flags.filter((flag) => flag !== LAZY_MODULES_FLAG),
    durable_objects: { bindings: config.durable_objects.bindings },
    vars: config.vars,
  }
}

/** These are wrangler's conditions and target. */
export const workerBundle = {
  absWorkingDir: root,
  bundle: true,
  format: 'esm',
  target: 'es2024',
  platform: 'browser',
  conditions: ['workerd', 'worker', 'browser'],
  external: ['cloudflare:*', 'node:*'],
  loader: { '.sql': 'text' },
  define: { 'process.env.NODE_ENV': '"production"' },
  logLevel: 'warning',
} as const satisfies BuildOptions
