// Checks that the areas and the explanations of survivors still match the code, without running
// Stryker. A refactoring would otherwise leave them outdated until the next long run.

import { globSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { root } from '../../scripts/paths.ts'
import { expandBraces } from '../suites.ts'
import { AREAS, rangesOf } from './areas.ts'
import { countOccurrences, readExplained } from './survivors.ts'

const read = (path: string) => readFileSync(join(root, path), 'utf8')

describe.each(Object.entries(AREAS))('the area %s', (name, { mutate, tests }) => {
  it('mutates files and functions that exist', () => {
    expect(() => mutate.flatMap(rangesOf)).not.toThrow()
  })

  it('names tests that exist', () => {
    // A pattern with braces still matches if only one of its choices exists, so we try each.
    const matchesNothing = (pattern: string) => globSync(pattern, { cwd: root }).length === 0
    expect(tests.flatMap(expandBraces).filter(matchesNothing)).toEqual([])
  })

  it('explains only mutants of code that it mutates', () => {
    const files = mutate.map((entry) => entry.split(' ')[0])
    const explained = readExplained(name)

    // A mutant is listed once for each place in which it survives.
    const outdated = explained.filter(({ file, mutant }) => {
      const listings = explained.filter((other) => other.file === file && other.mutant === mutant)
      return !files.includes(file) || countOccurrences(read(file), mutant) < listings.length
    })

    expect(outdated, `Update test/mutation/survivors/${name}.md`).toEqual([])
  })
})

it('has an area for each file of explanations', () => {
  const files = readdirSync(join(import.meta.dirname, 'survivors'))
  expect(Object.keys(AREAS).map((name) => `${name}.md`)).toEqual(expect.arrayContaining(files))
})
