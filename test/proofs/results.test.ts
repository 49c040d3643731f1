// Keeps the ProVerif models, their recorded results and the code's golden transcripts in step,
// without running ProVerif.

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { root } from '../../scripts/paths.ts'
import {
  modelNames,
  parseModel,
  problemsOf,
  readModel,
  readResults,
  transcriptDigest,
  withoutComments,
} from './models.ts'

const SOURCE_PATH = /\b(?:client|durable-objects|protocol|test|workers)\/[\w./-]+\.(?:ts|md)\b/g
/** A private name, or one in camel case or with underscores. Other names look like prose. */
const SOURCE_NAME = /#\w+|\b[A-Za-z][a-z]+[A-Z]\w*|\b[A-Z]+_\w+/g

describe.each(modelNames())('the model %s', (name) => {
  const model = readModel(name)

  it('has current results with the expected verdicts', () => {
    expect(
      problemsOf(model, readResults(name)),
      `Run \`npm run test:long -- proofs ${name}\``,
    ).toEqual([])
  })

  it('was written for the current golden transcripts', () => {
    const current = model.transcripts.map(({ path }) => ({ path, digest: transcriptDigest(path) }))
    const advice = `The protocol changed. Update proofs/${name}.pv to match it, including its @transcript line`
    expect(model.transcripts, advice).toEqual(current)
    expect(current).not.toEqual([])
  })

  it('shows that honest runs complete, and that each property fails in a broken variant', () => {
    expect(model.text).toContain('(* @reachable ')
    const [original, ...variants] = model.cases
    const properties = Object.entries(original?.expected ?? {}).filter(
      ([, verdict]) => verdict === 'true',
    )
    const neverFailing = properties.filter(
      ([query]) => !variants.some(({ expected }) => expected[query] === 'false'),
    )
    expect(properties).not.toEqual([])
    expect(neverFailing).toEqual([])
  })

  it('names only source files that exist', () => {
    const paths = model.text.match(SOURCE_PATH)
    expect(paths?.filter((path) => !existsSync(join(root, path)))).toEqual([])
  })

  it('names only functions that occur in the source files beside them', () => {
    const ownNames = new Set(withoutComments(model.cases[0]!.source).match(SOURCE_NAME))

    const unknownNames = model.text.split('\n').flatMap((line) => {
      const paths = line.match(SOURCE_PATH)
      if (paths === null) {
        return []
      }

      const source = paths.map((path) => readFileSync(join(root, path), 'utf8')).join('\n')
      const sourceNames = new Set(source.match(SOURCE_NAME))
      const names = line.match(SOURCE_NAME) ?? []

      return names.filter((each) => !ownNames.has(each) && !sourceNames.has(each))
    })

    expect(unknownNames).toEqual([])
  })
})

describe('the check of recorded results', () => {
  const text = `(* @transcript a.test.ts 1 *)
(* @holds secrecy *) query attacker(s).
(* @reachable done *) query event(Done).
process out(net, hash(s)); event Done`
  const variants = '## leak\nfails: secrecy\n- hash(s)\n+ s\n'
  const model = parseModel('library', text, variants)
  const results = Object.fromEntries(
    model.cases.map(({ name, digest, expected }) => [
      name,
      { digest, proverif: '', seconds: 0, verdicts: expected },
    ]),
  )

  it('patches a variant, and keeps only its queries', () => {
    expect(model.cases[1]?.source).toMatch(/attacker\(s\)\.\s+process out\(net, s\)/)
    expect(model.cases.map(({ expected }) => expected)).toEqual([
      { secrecy: 'true', done: 'false' },
      { secrecy: 'false' },
    ])
  })

  it('ignores comments and white space', () => {
    expect(
      problemsOf(parseModel('library', `(* A note. *)\n\n${text}`, variants), results),
    ).toEqual([])
  })

  it.each([
    ['the library', 'another library', text, variants],
    ['the model', 'library', text.replace('out(net', 'out(other'), variants],
    ['a transcript', 'library', text.replace('ts 1', 'ts 2'), variants],
    ['a variant', 'library', text, variants.replace('+ s', '+ (s, s)')],
  ])('notices a change to %s', (_what, ...files) => {
    expect(problemsOf(parseModel(...files), results)).not.toEqual([])
  })

  it.each(['true', 'unknown'] as const)(
    'rejects a broken variant whose verdict is %s',
    (secrecy) => {
      expect(
        problemsOf(model, { ...results, leak: { ...results.leak!, verdicts: { secrecy } } }),
      ).toHaveLength(1)
    },
  )

  it('rejects a query without an annotation, and a patch that does not apply', () => {
    expect(() => parseModel('', `query attacker(t).\n${text}`, '')).toThrow('annotation')
    expect(() => parseModel('', text, variants.replace('hash', 'mac'))).toThrow('matches 0 places')
  })

  it('digests the snapshots of a golden test, and nothing else in it', () => {
    const digest = (source: string) => transcriptDigest('a.test.ts', source)
    expect(digest('a.toMatchInlineSnapshot(`1`)')).toBe(digest('b.toMatchInlineSnapshot(\n`1`,\n)'))
    expect(digest('a.toMatchInlineSnapshot(`1`)')).not.toBe(digest('a.toMatchInlineSnapshot(`2`)'))
  })
})
