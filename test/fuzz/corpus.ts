// Finds each feature's decoders, and reads and writes its committed corpus. A line of a corpus is a
// decoder's name and one input. The input is a JSON string if it is printable, and otherwise
// hexadecimal, in which `00*32` stands for 32 equal bytes.

import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { root, withForwardSlashes } from '../../scripts/paths.ts'
import type { Decoder, Decoders } from '../support/decoder.ts'
import { findFeatureFiles } from '../support/feature-files.ts'

export type Entry = readonly [decoder: string, input: Uint8Array]

/** The test folder of each feature that has a corpus, by the folder's name. */
const FOLDERS = new Map(
  findFeatureFiles('decoders.corpus').map((path) => [basename(dirname(path)), dirname(path)]),
)

export const FEATURES: readonly string[] = [...FOLDERS.keys()]

/** These paths start at the repository's root. */
export const corpusPath = (feature: string) => `${FOLDERS.get(feature)}/decoders.corpus`
export const listPath = (feature: string) => `${FOLDERS.get(feature)}/decoders.ts`

const read = (path: string) => readFileSync(join(root, path), 'utf8')
const importFile = (path: string) => import(pathToFileURL(join(root, path)).href)

/** Returns the source of a feature's decoders.ts. A feature with only plain decoders has none. */
export const readList = (feature: string) =>
  existsSync(join(root, listPath(feature))) ? read(listPath(feature)) : undefined

const PLAIN_DECODER = /^export (?:function|const) (tryDecode\w+)(?: = )?\(\w+: Uint8Array\)/gm

/**
 * Finds the functions like `tryDecodeFrame(bytes)` in the feature's folder of protocol/. It skips
 * the files that decoders.ts lists, which may wrap such a function in further checks.
 */
export function findPlainDecoders(feature: string): { file: string; name: string }[] {
  const list = readList(feature) ?? ''
  const folder = dirname(corpusPath(feature)).replace(/^test/, 'protocol')

  return globSync(`${folder}/**/*.ts`, { cwd: root })
    .map(withForwardSlashes)
    .filter((file) => !list.includes(`'${file}'`))
    .sort()
    .flatMap((file) =>
      [...read(file).matchAll(PLAIN_DECODER)].map(([, name = '']) => ({ file, name })),
    )
}

/** Resolves to the listed decoders, followed by the plain ones. */
export async function loadDecoders(feature: string): Promise<Decoders> {
  const hasList = readList(feature) !== undefined
  const decoders = hasList ? { ...(await importFile(listPath(feature))).decoders } : {}

  for (const { file, name } of findPlainDecoders(feature)) {
    decoders[file] = { ...decoders[file], [name]: (await importFile(file))[name] }
  }

  return decoders
}

export const byName = (decoders: Decoders): ReadonlyMap<string, Decoder> =>
  new Map(Object.values(decoders).flatMap((ofFile) => Object.entries(ofFile)))

export function readCorpus(feature: string): readonly Entry[] {
  const text = read(corpusPath(feature))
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
  const lines = [...new Set(entries.map(lineOf))].sort()
  writeFileSync(join(root, corpusPath(feature)), `${lines.join('\n')}\n`)
}
