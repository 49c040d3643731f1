// `npm run lint` runs Biome's linter, and checks that `npm run format` would change nothing. It
// prints only problems.

import { runBiome } from './format/biome.ts'
import { problemsOf, textFiles } from './format/files.ts'
import { read } from './repository/repository-files.ts'

const PROBLEMS_SHOWN_MAX = 30 // fits on a screen

const biome = runBiome(['ci', '--error-on-warnings'])
if (!biome.ok) {
  console.error(biome.output)
}

const problems = textFiles().flatMap((path) => problemsOf(path, read(path)))
for (const problem of problems.slice(0, PROBLEMS_SHOWN_MAX)) {
  console.error(problem)
}
if (problems.length > PROBLEMS_SHOWN_MAX) {
  console.error(`… and ${problems.length - PROBLEMS_SHOWN_MAX} more.`)
}

process.exitCode = biome.ok && problems.length === 0 ? 0 : 1
