// Installs a packed release as an application would, and builds page.js with it.

import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { build } from 'esbuild'
import type { startEdge } from '../../../cli/test-edge.ts'
import type { createBackend } from '../../../client/features/server/index.ts'
import { browserBundle } from '../../../scripts/bundle.ts'

export interface Release {
  readonly pageScript: string
  readonly startEdge: typeof startEdge
  readonly createBackend: typeof createBackend
}

/**
 * `source` is a version on npm, or the absolute path of a tarball. The folder must be inside the
 * repository, which provides the package's peer dependencies.
 */
export async function installRelease(source: string, folder: string): Promise<Release> {
  const manifest = join(folder, 'package.json')
  mkdirSync(folder)
  writeFileSync(manifest, JSON.stringify({ type: 'module', dependencies: { waypost: source } }))

  const flags = ['--prefer-offline', '--ignore-scripts', '--omit=optional', '--no-audit']
  execFileSync('npm', ['install', ...flags], { cwd: folder, shell: process.platform === 'win32' })

  const page = join(folder, 'page.js')
  copyFileSync(join(import.meta.dirname, 'page.js'), page)
  const { outputFiles } = await build({
    ...browserBundle,
    entryPoints: [page],
    splitting: false,
    write: false,
    // The repository's settings must not redirect `waypost` to the sources.
    tsconfigRaw: {},
  })

  const load = (name: string) => import(pathToFileURL(createRequire(manifest).resolve(name)).href)
  return {
    pageScript: outputFiles.map(({ text }) => text).join(''),
    startEdge: (await load('waypost/test')).startEdge,
    createBackend: (await load('waypost/server')).createBackend,
  }
}
