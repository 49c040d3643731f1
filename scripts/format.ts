// `npm run format` formats code, comments and Markdown, and applies Biome's safe fixes. It then
// lints the result, to show what is left to fix by hand.

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { runBiome } from './format/biome.ts'
import { problemsOf, textFiles, wrapFile } from './format/files.ts'
import { root } from './paths.ts'
import { read } from './repository/repository-files.ts'

/** Stops the formatters with an error if they keep undoing each other's changes. */
const PASSES_MAX = 8

const paths = textFiles()

/** Comments go first, so that a trailing one moves above its statement before Biome breaks that. */
function formatOnce() {
  const before = new Map(paths.map((path) => [path, read(path)]))
  for (const [path, text] of before) {
    const wrapped = wrapFile(path, text)
    if (wrapped !== text) {
      writeFileSync(join(root, path), wrapped)
    }
  }

  const biome = runBiome(['check', '--write', '--error-on-warnings'])
  return { biome, changed: paths.filter((path) => read(path) !== before.get(path)) }
}

// Biome may indent a comment further, which then has to be wrapped again.
let result = formatOnce()
for (let passes = 1; result.changed.length > 0; passes++) {
  if (passes === PASSES_MAX) {
    throw new Error(`These files still change after ${passes} passes: ${result.changed.join(', ')}`)
  }

  result = formatOnce()
}

const problems = paths.flatMap((path) => problemsOf(path, read(path)))
if (!result.biome.ok) {
  problems.push(result.biome.output)
}
if (problems.length > 0) {
  console.error(problems.join('\n'))
  process.exitCode = 1
}
