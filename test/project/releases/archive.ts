// Reads and writes the archive of one release: everything that its edge and its clients stored.

import { globSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib'
import type { Facts } from './scenario.ts'

export interface Archive {
  readonly facts: Facts
  /** The content of each file in base64, by its relative path. */
  readonly files: Readonly<Record<string, string>>
  readonly wireVersion: number
}

const SUFFIX = '.json.br'
const pathOf = (version: string) => join(import.meta.dirname, version + SUFFIX)

export const archivedVersions = () =>
  globSync(`*${SUFFIX}`, { cwd: import.meta.dirname }).map((name) => basename(name, SUFFIX))

export const readArchive = (version: string): Archive =>
  JSON.parse(brotliDecompressSync(readFileSync(pathOf(version))).toString())

export const writeArchive = (version: string, archive: Archive) =>
  writeFileSync(pathOf(version), brotliCompressSync(JSON.stringify(archive)))

/**
 * workerd's schedule of alarms is left out. Its times are those of the real clock on the day of the
 * recording, so it would wake objects before the test has moved the edge to the scenario's date.
 */
const isAlarmSchedule = (path: string) => basename(path).startsWith('metadata.sqlite')

export function packFiles(folder: string): Archive['files'] {
  const paths = globSync('**', { cwd: folder }).filter(
    (path) => statSync(join(folder, path)).isFile() && !isAlarmSchedule(path),
  )
  return Object.fromEntries(
    paths
      .sort()
      .map((path) => [path.replaceAll('\\', '/'), readFileSync(join(folder, path), 'base64')]),
  )
}

export function unpackFiles(files: Archive['files'], folder: string): void {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, path)), { recursive: true, mode: 0o700 })
    writeFileSync(join(folder, path), content, { encoding: 'base64', mode: 0o600 })
  }
}
