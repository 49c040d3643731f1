// Runs Biome, which formats and lints the code. Its line width also applies to comments and prose.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { root } from '../paths.ts'

const BIOME = join(root, 'node_modules', '@biomejs', 'biome', 'bin', 'biome')
const config = JSON.parse(readFileSync(join(root, 'biome.json'), 'utf8'))

export const WIDTH: number = config.formatter.lineWidth

export function runBiome(args: readonly string[], cwd = root): { ok: boolean; output: string } {
  const colors = process.stderr.isTTY ? '--colors=force' : '--colors=off'
  const result = spawnSync(process.execPath, [BIOME, ...args, colors], { cwd, encoding: 'utf8' })
  if (result.error) {
    throw result.error
  }

  return { ok: result.status === 0, output: result.stderr + result.stdout }
}

/** Formats a code example. Returns undefined for a fragment that does not parse by itself. */
export function formatSnippet(code: string, name: string, lineWidth: number): string | undefined {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-format-'))
  const settings = { formatter: { ...config.formatter, lineWidth }, javascript: config.javascript }

  try {
    writeFileSync(join(folder, 'biome.json'), JSON.stringify(settings))
    writeFileSync(join(folder, name), code)

    const { ok } = runBiome(['format', '--write', name], folder)
    return ok ? readFileSync(join(folder, name), 'utf8').trimEnd() : undefined
  } finally {
    rmSync(folder, { recursive: true })
  }
}
