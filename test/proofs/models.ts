// Reads the ProVerif models in proofs/, and expands each into its cases: the model itself, and one
// case for each variant. proofs/README.md describes the format. Nothing here needs ProVerif.

import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { root } from '../../scripts/paths.ts'

/**
 * `false` means that ProVerif reconstructed a trace. If it finds neither a proof nor a trace, the
 * verdict is `unknown`.
 */
export type Verdict = 'true' | 'false' | 'unknown'

export interface Case {
  /** The name of a variant, or `model` for the unpatched model. */
  readonly name: string
  /** The complete input for ProVerif. */
  readonly source: string
  /**
   * Identifies the input and the golden transcripts. Other comments and white space do not affect
   * it.
   */
  readonly digest: string
  /** The expected verdict of each query, in the order in which they appear in the source. */
  readonly expected: Readonly<Record<string, Verdict>>
}

export interface Model {
  readonly text: string
  readonly transcripts: readonly { readonly path: string; readonly digest: string }[]
  readonly cases: readonly Case[]
}

export interface CaseResult {
  readonly digest: string
  readonly proverif: string
  readonly seconds: number
  readonly verdicts: Readonly<Record<string, Verdict>>
}

export type Results = Readonly<Record<string, CaseResult>>

/** An annotation and the query that follows it, up to the full stop at the end of a line. */
const QUERY = /\(\* @(holds|reachable|attack) ([\w-]+) \*\)\s*query\b[\s\S]*?\.$/gm
const TRANSCRIPT = /\(\* @transcript (\S+) (\w+) \*\)/g

const folder = join(root, 'proofs')
const readIfExists = (path: string) => (existsSync(path) ? readFileSync(path, 'utf8') : '')
export const withoutComments = (text: string) => text.replaceAll(/\(\*[\s\S]*?\*\)/g, ' ')
const digestOf = (text: string) =>
  createHash('sha256').update(text.replaceAll(/\s+/g, ' ').trim()).digest('hex').slice(0, 16)

export const modelNames = (): readonly string[] =>
  readdirSync(folder).flatMap((file) => /^(.+)\.pv$/.exec(file)?.[1] ?? [])

export const resultsPath = (name: string) => join(folder, `${name}.results.json`)
export const readResults = (name: string): Results =>
  JSON.parse(readIfExists(resultsPath(name)) || '{}')

export function readModel(name: string): Model {
  const [library = '', text = '', variants = ''] = [
    'primitives.pvl',
    `${name}.pv`,
    `${name}.variants`,
  ].map((file) => readIfExists(join(folder, file)))

  return parseModel(library, text, variants)
}

/**
 * Returns the digest of a golden transcript: of the inline snapshots if the file is a test, and
 * otherwise of the whole file.
 */
export function transcriptDigest(
  path: string,
  text = readFileSync(join(root, path), 'utf8'),
): string {
  if (!path.endsWith('.test.ts')) {
    return digestOf(text)
  }

  const snapshots = [...text.matchAll(/toMatchInlineSnapshot\(\s*`([^`]*)`/g)].map(([, body]) =>
    body?.trim(),
  )
  if (snapshots.length === 0) {
    throw new Error(`${path} has no inline snapshots`)
  }

  return digestOf(snapshots.join('\n'))
}

export function parseModel(library: string, text: string, variants: string): Model {
  const transcripts = [...text.matchAll(TRANSCRIPT)].map(([, path = '', digest = '']) => ({
    path,
    digest,
  }))
  const caseOf = (name: string, source: string, expected: Record<string, Verdict>): Case => {
    const queries = withoutComments(source).match(/\bquery\b/g)?.length ?? 0
    if (queries === 0 || queries !== Object.keys(expected).length) {
      throw new Error(
        `"${name}" needs at least one query, and each query needs an annotation with its own name`,
      )
    }

    const inputs = [withoutComments(source), ...transcripts.map(({ digest }) => digest)]
    return { name, source, digest: digestOf(inputs.join(' ')), expected }
  }

  const whole = `${library}\n${text}`
  const claims = [...whole.matchAll(QUERY)].map(([, kind, name]) => [
    name,
    kind === 'holds' ? 'true' : 'false',
  ])
  const cases = [caseOf('model', whole, Object.fromEntries(claims))]

  for (const section of variants.split(/^## /m).slice(1)) {
    const [name = '', ...lines] = section.split('\n')
    if (!/^[\w-]+$/.test(name) || cases.some((other) => other.name === name)) {
      throw new Error(`The variant name "${name}" is invalid or used twice`)
    }

    cases.push(caseOf(name, ...selectQueries(name, patched(name, whole, lines), lines)))
  }

  return { text, transcripts, cases }
}

/**
 * Applies a variant's edits. Each is a run of `-` lines, which must occur exactly once, followed by
 * the `+` lines that replace it.
 */
function patched(name: string, source: string, lines: readonly string[]): string {
  const edits = [...`${lines.join('\n')}\n`.matchAll(/^((?:- .*\n)+)((?:\+ .*\n)*)/gm)]
  const used = edits.flatMap(([edit]) => edit.trimEnd().split('\n'))
  if (edits.length === 0 || used.length !== lines.filter((line) => /^[-+] /.test(line)).length) {
    throw new Error(`The variant "${name}" needs edits, and each must begin with a "-" line`)
  }

  return edits.reduce((text, [, removed = '', added = '']) => {
    const words = removed.replaceAll(/^- /gm, '').trim().split(/\s+/)
    const pattern = new RegExp(
      words.map((word) => word.replaceAll(/\W/g, '\\$&')).join('\\s+'),
      'g',
    )
    const count = text.match(pattern)?.length ?? 0
    if (count !== 1) {
      throw new Error(`The variant "${name}" matches ${count} places with: ${words.join(' ')}`)
    }

    return text.replace(pattern, () => added.replaceAll(/^\+ /gm, '').trimEnd())
  }, source)
}

/**
 * Removes the queries that a variant does not list, and returns the remaining source with the
 * expected verdicts.
 */
function selectQueries(
  name: string,
  source: string,
  lines: readonly string[],
): [string, Record<string, Verdict>] {
  const wanted = new Map<string, Verdict>()
  for (const line of lines) {
    const [, kind, list] = /^(fails|holds|reachable): (.+)$/.exec(line) ?? []
    for (const query of list?.split(',') ?? []) {
      wanted.set(query.trim(), kind === 'holds' ? 'true' : 'false')
    }
  }

  const expected: Record<string, Verdict> = {}
  const selected = source.replaceAll(QUERY, (text, _kind, query: string) => {
    const verdict = wanted.get(query)
    if (verdict === undefined) {
      return ''
    }

    expected[query] = verdict
    return text
  })

  const missing = [...wanted.keys()].filter((query) => !(query in expected))
  if (missing.length > 0) {
    throw new Error(`The variant "${name}" lists unknown queries: ${missing.join(', ')}`)
  }

  return [selected, expected]
}

/**
 * Describes every way in which recorded results are outdated or differ from what the model expects.
 */
export function problemsOf({ cases }: Model, results: Results): readonly string[] {
  const obsolete = Object.keys(results).filter(
    (name) => !cases.some((other) => other.name === name),
  )
  return [
    ...obsolete.map((name) => `"${name}" has a result, but no longer exists`),
    ...cases.flatMap(({ name, digest, expected }) => {
      const result = results[name]
      if (result?.digest !== digest) {
        return [`"${name}" has not been checked in its current form`]
      }

      return Object.entries(expected)
        .filter(([query, verdict]) => result.verdicts[query] !== verdict)
        .map(
          ([query, verdict]) =>
            `"${name}": ${query} is ${result.verdicts[query]}, but must be ${verdict}`,
        )
    }),
  ]
}
