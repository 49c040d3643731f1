// Prepares the Vitest project `recipes`: installs the libraries, and turns each page in
// docs/recipes into a folder of source files, so that the tests run exactly what the pages show.
// Every code block begins with a comment that names its file.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { installFolder } from '../../scripts/install-folder.ts'
import { root } from '../../scripts/paths.ts'

const PAGES = join(root, 'docs', 'recipes')
export const GENERATED = join(import.meta.dirname, 'generated')

/** The options of a strict Vite app. The type test emits Waypost's declarations. */
const compilerOptions = {
  target: 'ES2022',
  lib: ['ES2022', 'DOM', 'DOM.Iterable'],
  module: 'ESNext',
  moduleResolution: 'Bundler',
  types: [],
  strict: true,
  noEmit: true,
  skipLibCheck: true,
  noUnusedLocals: true,
  erasableSyntaxOnly: true,
  verbatimModuleSyntax: true,
  paths: {
    waypost: ['../types/client/index.d.ts'],
    'waypost/*': ['../types/client/*.d.ts', '../types/client/features/*/index.d.ts'],
    'waypost/experimental/*': [
      '../types/client/experimental/*.d.ts',
      '../types/client/experimental/*/index.d.ts',
    ],
  },
}

export default function setup(): void {
  installFolder(import.meta.dirname)
  rmSync(GENERATED, { recursive: true, force: true })

  for (const page of readdirSync(PAGES)) {
    const folder = join(GENERATED, basename(page, '.md'))
    mkdirSync(folder, { recursive: true })
    writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }))

    const blocks = readFileSync(join(PAGES, page), 'utf8').matchAll(
      /^```(?!sh)\w+\n([\s\S]*?)^```$/gm,
    )
    for (const [, code = ''] of blocks) {
      const [, name] = /^(?:\/\/|;;|<!--) ([\w.-]+)(?: -->)?\n/.exec(code) ?? []
      if (name === undefined) {
        throw new Error(`a code block in ${page} does not name its file`)
      }

      writeFileSync(join(folder, name), code)
    }
  }
}
