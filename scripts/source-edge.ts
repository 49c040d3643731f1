// What `npm start`, the tests and the benchmarks need to run the edge from its sources: the
// configuration in wrangler.toml, and the options to bundle it with.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { BuildOptions } from 'esbuild'
import { parse } from 'smol-toml'
import type { WorkerConfig } from '../cli/workerd-config.ts'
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
    compatibility_flags: config.compatibility_flags,
    durable_objects: { bindings: config.durable_objects.bindings },
    vars: config.vars,
  }
}

/**
 * The options that wrangler uses with our wrangler.toml: the same conditions and target, and no
 * minification.
 */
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
