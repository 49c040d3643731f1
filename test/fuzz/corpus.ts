// Finds each feature's decoders, and reads and writes its committed corpus. A line of a corpus is a
// decoder's name and one input. The input is a JSON string if it is printable, and otherwise
// hexadecimal, in which `00*32` stands for 32 equal bytes.

import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { root } from '../../scripts/paths.ts'
import type { Decoder, Decoders } from '../support/decoder.ts'

export type Entry = readonly [decoder: string, input: Uint8Array]

/** The folders under test/ that list decoders. */
export const FEATURES: readonly string[] = globSync('{*,*/*}/decoders.ts', {
  cwd: join(root, 'test'),
})
  .map((path) => dirname(path).replaceAll('\\', '/'))
  .sort()

export const decodersPath = (feature: string) => join(root, 'test', feature, 'decoders.ts')
const corpusPath = (feature: string) => join(root, 'test', feature, 'decoders.corpus')

export const loadDecoders = async (feature: string): Promise<Decoders> =>
  (await import(pathToFileURL(decodersPath(feature)).href)).decoders

export const byName = (decoders: Decoders): ReadonlyMap<string, Decoder> =>
  new Map(Object.values(decoders).flatMap((ofFile) => Object.entries(ofFile)))

export function readCorpus(feature: string): readonly Entry[] {
  const text = existsSync(corpusPath(feature)) ? readFileSync(corpusPath(feature), 'utf8') : ''
  return [...text.matchAll(/^(\w+) ?(.*)$/gm)].map(([, name = '', input = '']) => {
    if (input.startsWith('"')) {
      return [name, Buffer.from(JSON.parse(input))]
    }

    const hex = input.replaceAll(/(\w\w)\*(\d+)/g, (_, byte, count) => byte.repeat(Number(count)))
    return [name, Buffer.from(hex.replaceAll(' ', ''), 'hex')]
  })
}

export function lineOf([name, input]: Entry): string {
  const bytes = Buffer.from(input)
  if (/^[ -~\r\n]{8,}$/.test(bytes.toString('latin1'))) {
    return `${name} ${JSON.stringify(bytes.toString())}`
  }

  const hex = bytes
    .toString('hex')
    .replaceAll(/(\w\w)\1*/g, (run, byte) =>
      run.length < 12 ? run : ` ${byte}*${run.length / 2} `,
    )

  return `${name} ${hex}`.replaceAll(/ +/g, ' ').trim()
}

export function writeCorpus(feature: string, entries: readonly Entry[]): void {
  writeFileSync(corpusPath(feature), `${[...new Set(entries.map(lineOf))].sort().join('\n')}\n`)
}
