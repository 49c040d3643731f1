// Comments and documents name their subjects. This finds sentences that make the reader guess who or what is meant.

import { expect, it } from 'vitest'
import { read, trackedFiles } from './repository-files.ts'

const UNCLEAR = [
  /\b(who|whom|what)(so)?ever (is|was|has|had|comes|asks|wants|knows|reads|writes|sends)\b/i,
  /\b(nobody|somebody|anybody)\b/i,
  /\b(is|are|was|were) (none|no more)\b(?! than)/i,
  /\b(is|are|was|were) told (of|so|that)\b/i,
  /\bso (long|often) (it|a|an|the) \w+/i,
  /\b(shall|thereof|whence|hence)\b/i,
]
const FORMATS = /\.(ts|tsx|mjs|js|css|toml|md)$/
const COMMENT = /^\s*(?:\/\*\*?|\*|#)\s(.*)|(?:^|\s)\/\/\s(.*)/

function proseOf(file: string, line: string): string {
  if (file.endsWith('.md')) return line
  const [, block, rest] = line.match(COMMENT) ?? []
  return block ?? rest ?? ''
}

it('comments and documents: use no phrases that hide the subject', () => {
  const files = trackedFiles().filter((file) => FORMATS.test(file) && !file.endsWith('plain-words.test.ts'))
  const unclear = files.flatMap((file) =>
    read(file)
      .split('\n')
      .map((line, i) => ({ place: `${file}:${i + 1}`, prose: proseOf(file, line) }))
      .filter(({ prose }) => UNCLEAR.some((phrase) => phrase.test(prose)))
      .map(({ place, prose }) => `${place}: ${prose}`),
  )
  expect(unclear).toEqual([])
})
