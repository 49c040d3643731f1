// Checks that the areas and the explanations of survivors still match the code. That takes a
// moment, whereas Stryker would report the same only at the end of its run.

import { existsSync, globSync, readdirSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { root } from '../../scripts/paths.ts'
import { expandBraces } from '../suites.ts'
import { AREAS, type Area, rangesOf } from './areas.ts'
import { countOccurrences, readExplained } from './survivors.ts'

const read = (path: string) => readFileSync(join(root, path), 'utf8')

/** Describes everything that an area or its explanations name, but that no longer exists. */
export function findOutdated(name: string, { mutate, tests }: Area): string[] {
  const faults: string[] = []

  for (const entry of mutate) {
    try {
      rangesOf(entry)
    } catch (error) {
      faults.push(`the area ${name} cannot mutate ${entry}: ${(error as Error).message}`)
    }
  }

  // A pattern with braces still matches if only one of its choices exists, so we try each.
  for (const pattern of tests.flatMap(expandBraces)) {
    if (globSync(pattern, { cwd: root }).length === 0) {
      faults.push(`the area ${name} names ${pattern}, but there is no such test`)
    }
  }

  const files = mutate.map((entry) => entry.split(' ')[0])
  const explained = readExplained(name)

  for (const { file, mutant } of explained) {
    // A mutant is listed once for each place in which it survives.
    const listings = explained.filter((other) => other.file === file && other.mutant === mutant)
    const isMutated = files.includes(file) && existsSync(join(root, file))
    if (!isMutated || countOccurrences(read(file), mutant) < listings.length) {
      faults.push(`survivors/${name}.md quotes what the area does not have in ${file}: ${mutant}`)
    }
  }

  return faults
}

/** Checks every area, and that each file of explanations has one. */
export function findAllOutdated(): string[] {
  const orphans = readdirSync(join(import.meta.dirname, 'survivors')).filter(
    (file) => !(basename(file, '.md') in AREAS),
  )

  return [
    ...Object.entries(AREAS).flatMap(([name, area]) => findOutdated(name, area)),
    ...orphans.map((file) => `survivors/${file} belongs to no area`),
  ]
}
