// Builds and packs the package once for each run that includes the Vitest project `build`
// (see vitest.config.ts). The tests in that project install the resulting tarball.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestProject } from 'vitest/node'
import { root } from '../../../scripts/paths.ts'

export interface PackedPackage {
  readonly tarball: string
  readonly files: readonly string[]
}

declare module 'vitest' {
  interface ProvidedContext {
    packed: PackedPackage
  }
}

function run(command: string, ...args: string[]): string {
  const { status, stdout } = spawnSync(command, args, {
    cwd: root,
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
    shell: process.platform === 'win32',
  })

  if (status !== 0) {
    throw new Error(`${command} ${args.join(' ')} failed:\n${stdout}`)
  }

  return stdout
}

/**
 * Builds the package, and packs it into a temporary folder that is deleted when this process exits.
 */
export function packPackage(): PackedPackage {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-package-'))
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }))
  run('node', 'scripts/build.ts')

  // On Windows, npm runs in a shell, which would split a path that contains spaces.
  const destination = process.platform === 'win32' ? `"${folder}"` : folder
  const answer = JSON.parse(
    run('npm', 'pack', '--json', '--ignore-scripts', '--pack-destination', destination),
  )

  // npm 12 returns an object keyed by package name, whereas npm 11 returns an array.
  const [pack] = Object.values(answer) as { filename: string; files: { path: string }[] }[]
  if (pack === undefined) {
    throw new Error('npm pack did not report any package')
  }

  return { tarball: join(folder, pack.filename), files: pack.files.map(({ path }) => path) }
}

export default function setup(project: TestProject): void {
  project.provide('packed', packPackage())
  project.onTestsRerun((files) => {
    if (files.some((file) => file.project === project)) {
      project.provide('packed', packPackage())
    }
  })
}
