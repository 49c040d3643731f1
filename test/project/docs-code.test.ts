// Type-checks the code examples in the README and in docs/ against the client. readme.browser.test.ts also runs some of them.

import { spawnSync } from 'node:child_process'
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { root } from '../../scripts/paths.ts'

/** Declarations for the names that a documentation page introduces before its examples use them. */
const KNOWN = `import type { PeerId, Room, RoomChannel, Waypost } from 'waypost'
declare global {
  const waypost: Waypost
  const room: Room
  const files: RoomChannel<unknown, unknown, unknown>
  const bob: PeerId
}
`
const MODULES = {
  waypost: 'client/index.ts',
  'waypost/react': 'client/react.ts',
  'waypost/agreement': 'client/agreement/index.ts',
  'waypost/dag': 'client/dag/index.ts',
  'waypost/documents': 'client/documents/index.ts',
  'waypost/push': 'client/mail/push.ts',
  'waypost/users': 'client/users/api.ts',
  'waypost/topics': 'client/topics/index.ts',
  'waypost/private': 'client/private/index.ts',
  'waypost/connections': 'client/connections/index.ts',
  'waypost/compute': 'client/compute/index.ts',
  'waypost/compute/worker': 'client/compute/worker.ts',
  'waypost/dht': 'client/dht/index.ts',
  'waypost/node': 'client/node.ts',
  'waypost/peer': 'client/node/peer/index.ts',
  'waypost/token': 'client/token.ts',
  'waypost/test': 'cli/test-edge.ts',
}

const pages = ['README.md', ...globSync('docs/**/*.md', { cwd: root })]

/** Returns the code blocks of a page, each named after the page and its starting line. */
function codeOf(page: string): [name: string, code: string][] {
  const text = readFileSync(join(root, page), 'utf8')
  return [...text.matchAll(/^```(?:jsx?|tsx?)\n([\s\S]*?)^```$/gm)].map(({ 1: code = '', index }) => {
    const line = text.slice(0, index).split('\n').length
    return [`${page.replace(/\W/g, '_')}_line_${line}.tsx`, `${code}\nexport {}\n`]
  })
}

/**
 * Assembles the files of the tutorial, whose blocks begin with a comment such as `// main.ts` or `// main.ts, continued`. Each version of a
 * file is checked on its own, and the last one is also written under the file's real name, so that the others can import it.
 */
function withFilesAssembled(blocks: readonly [string, string][]): [name: string, code: string][] {
  const files = new Map<string, string>()
  const versions = blocks.map(([name, code]): [string, string] => {
    const [, file, continued] = /^\/\/ (\w+\.ts)(, continued)?\n/.exec(code) ?? []
    if (file === undefined) return [name, code]
    const whole = continued ? files.get(file) + code : code
    files.set(file, whole)
    return [name, whole]
  })
  return [...versions, ...files]
}

it('type-checks every code example in the documentation against the client', { tags: ['slow'] }, () => {
  mkdirSync(join(root, 'dist'), { recursive: true })
  const folder = mkdtempSync(join(root, 'dist', 'docs-'))
  try {
    // package.build.test.ts checks a Worker like the one in docs/guides/own-worker.md.
    const blocks = pages.flatMap(codeOf).filter(([, code]) => !code.includes("from 'waypost/edge"))
    expect(blocks.length).toBeGreaterThan(25)
    for (const [name, code] of [...withFilesAssembled(blocks), ['known.ts', KNOWN]])
      writeFileSync(join(folder, name as string), code as string)
    const compilerOptions = {
      target: 'ES2024',
      lib: ['ES2024', 'ESNext.Disposable', 'DOM', 'DOM.Iterable', 'DOM.AsyncIterable'],
      module: 'ESNext',
      moduleResolution: 'Bundler',
      jsx: 'react-jsx',
      types: ['node'],
      noEmit: true,
      skipLibCheck: true,
      allowImportingTsExtensions: true,
      // Strict mode is off because the examples are plain JavaScript without type annotations.
      strict: false,
      paths: Object.fromEntries(Object.entries(MODULES).map(([name, path]) => [name, [join(root, path)]])),
    }
    writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }))
    const tsc = join(root, 'node_modules', 'typescript', 'bin', 'tsc')
    const { stdout } = spawnSync(process.execPath, [tsc, '-p', folder, '--pretty', 'false'], {
      encoding: 'utf8',
    })
    expect(stdout.split('\n').filter((line) => line.includes('_line_'))).toEqual([])
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
})
