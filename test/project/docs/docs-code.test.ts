// Type-checks the code examples in the README, in docs/ and in the doc comments of the public API
// against the client. Other tests run those that test/support/samples.ts lists.

import { spawnSync } from 'node:child_process'
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { root } from '../../../scripts/paths.ts'
import { fileOf } from '../../../scripts/reference/api-pages.ts'
import { ENTRY_POINTS, exportsOf, publicApi } from '../../../scripts/reference/public-api.ts'
import { findUnstatedOutput, getStatedOutput, SAMPLES } from '../../support/samples.ts'

/** Declarations for the names that a documentation page introduces before its examples use them. */
const KNOWN = `import type { PeerId, Room, RoomChannel, Waypost } from 'waypost'
declare global {
  const waypost: Waypost
  const room: Room
  const files: RoomChannel<unknown, unknown, unknown>
  const bob: PeerId
  const backend: import('waypost/server').Backend
  function show(...values: unknown[]): void
}
`

/**
 * An `@example` shows only the call, so it may also use these names, and any export of the package
 * without importing it.
 */
const KNOWN_TO_EXAMPLES = `import type { Channel, Peer, RoomChannel } from 'waypost'
import type { Agreement, Decision } from 'waypost/agreement'
import type { Dag, FinalVertex } from 'waypost/dag'
declare global {
  const peer: Peer
  const peerId: string, bobId: string, cid: string, address: string, backup: string, voucher: string
  const channel: Channel, chat: RoomChannel<string>, dm: Channel<string>
  const file: File, photo: File, destination: WritableStream, entries: string[]
  const notes: import('waypost/documents').PrivateDocument
  const feed: import('waypost/feeds').Feed
  const call: import('waypost/calls').RoomCall
  const news: import('waypost/topics').Topic<string>
  const dht: import('waypost/dht').Dht
  const routes: import('waypost/experimental/private').PrivateRoutes
  const compute: import('waypost/compute').Compute
  const agreement: Agreement, decision: Decision, dag: Dag, vertex: FinalVertex
  let weights: Float32Array
  const user: { id: string; email: string; isNew: boolean }
  const env: Record<string, string>
  const token: () => Promise<Response>, secret: () => Promise<Response>
  const useState: typeof import('react').useState
  function userOf(request: Request): Promise<typeof user | undefined>
  function showPending(id: string, text: string): void
}
`

const MODULES = { ...ENTRY_POINTS, '@tensorflow/*': 'examples/node_modules/@tensorflow/*' }

const generated = Object.keys(ENTRY_POINTS).map((entryPoint) =>
  join('docs', 'reference', fileOf(entryPoint)),
)
// test/recipes/types.recipes.test.ts checks the recipes, whose libraries are installed separately.
const pages = [
  'README.md',
  ...globSync('docs/**/*.md', { cwd: root, exclude: ['docs/recipes/*'] }),
].filter((it) => !generated.includes(it))

/** Returns the code blocks of a page, each named after the page and its starting line. */
function codeOf(page: string): [name: string, code: string][] {
  // The script that an edge serves has the same exports as the package.
  const text = readFileSync(join(root, page), 'utf8').replaceAll(
    'http://localhost:8787/waypost.js',
    'waypost',
  )

  return [...text.matchAll(/^```(?:jsx?|tsx?)\n([\s\S]*?)^```$/gm)].map(
    ({ 1: code = '', index }) => {
      const line = text.slice(0, index).split('\n').length
      return [`${page.replace(/\W/g, '_')}_line_${line}.tsx`, `${code}\nexport {}\n`]
    },
  )
}

/**
 * Assembles the files of the tutorial, whose blocks begin with a comment such as `// main.ts` or
 * `// main.ts, continued`. Each version of a file is checked on its own, and the last one is also
 * written under the file's real name, so that the others can import it.
 */
function withFilesAssembled(blocks: readonly [string, string][]): [name: string, code: string][] {
  const files = new Map<string, string>()
  const versions = blocks.map(([name, code]): [string, string] => {
    const [, file, continued] = /^\/\/ (\w+\.tsx?)(, continued)?\n/.exec(code) ?? []
    if (file === undefined) {
      return [name, code]
    }

    const whole = continued ? files.get(file) + code : code
    files.set(file, whole)
    return [name, whole]
  })

  return [...versions, ...files]
}

/** Returns the `@example`s of the public API, each with imports for the exports that it uses. */
function examples(): [name: string, code: string][] {
  const imports = new Map<string, string>()
  for (const entryPoint of Object.keys(ENTRY_POINTS)) {
    for (const name of exportsOf(entryPoint).keys()) {
      // In the examples, `waypost` is a client and not the Vite plugin.
      if (!imports.has(name) && name !== 'waypost') {
        imports.set(name, `import { ${name} } from '${entryPoint}'\n`)
      }
    }
  }

  const documented = [...publicApi()].flatMap((it) => [
    it,
    ...it.members.map((member) => ({ ...member, name: `${it.name}_${member.name}` })),
  ])

  return documented
    .flatMap(({ name, comment }) => comment.examples.map((code) => ({ name, code })))
    .map(({ name, code }, index) => {
      // In the examples of `waypost/test`, `edge` is a running edge and not the function from
      // `waypost/edge`.
      const hasEdge = /^(?:TestEdge|Controls)_/.test(name)
      const lines = new Map(imports)

      if (hasEdge) {
        lines.set('edge', "declare const edge: import('waypost/test').TestEdge\n")
      }

      const used = [...new Set(code.match(/\w+/g))].map((word) => lines.get(word) ?? '')

      // A function lets the example return, and hide the imported names with its own.
      const isModule = /^(?:import|export|declare) /m.test(code)
      const head = code.includes('import ') ? '' : used.join('')
      const body = isModule ? code : `async function example() {\n${code}\n}`

      return [`${name}_line_${index}.tsx`, `${head}${body}\nexport {}\n`]
    })
}

/**
 * Returns the compiler's complaints about the given files, which may use the global names that
 * `known` declares.
 */
function problemsIn(
  blocks: readonly [name: string, code: string][],
  known: readonly string[],
  { strict = false } = {},
): string[] {
  // The guides import editors, which resolve only below this folder.
  const parent = join(root, 'test/features/documents/editors', 'dist')
  mkdirSync(parent, { recursive: true })
  const folder = mkdtempSync(join(parent, 'docs-'))

  try {
    for (const [name, code] of blocks) {
      writeFileSync(join(folder, name), code)
    }

    for (const [index, code] of known.entries()) {
      writeFileSync(join(folder, `known_line_${index}.ts`), code)
    }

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
      // Strict mode is off by default, because most examples are JavaScript without annotations.
      strict,
      paths: Object.fromEntries(
        Object.entries(MODULES).map(([name, path]) => [name, [join(root, path)]]),
      ),
    }

    writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }))
    const tsc = join(root, 'node_modules', 'typescript', 'bin', 'tsc')
    const { stdout } = spawnSync(process.execPath, [tsc, '-p', folder, '--pretty', 'false'], {
      encoding: 'utf8',
    })

    return stdout.split('\n').filter((line) => line.includes('_line_'))
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

/** An application's declarations apply to a whole program, so a block with any is checked alone. */
function problemsApart(
  blocks: readonly [name: string, code: string][],
  known: readonly string[],
): string[] {
  const declares = ([, code]: [string, string]) => code.includes("declare module 'waypost'")
  const others = blocks.filter((block) => !declares(block))
  const programs = [others, ...blocks.filter(declares).map((block) => [block])]

  return programs.flatMap((program) => problemsIn(program, known))
}

it('type-checks every code example in the documentation against the client', () => {
  // package.build.test.ts checks a Worker like the one in docs/guides/own-worker.md.
  const blocks = pages.flatMap(codeOf).filter(([, code]) => !code.includes("from 'waypost/edge"))
  expect(blocks.length).toBeGreaterThan(25)
  expect(problemsApart(withFilesAssembled(blocks), [KNOWN])).toEqual([])
})

it('type-checks the games guide and the team chat in strict mode', () => {
  const chat = codeOf('docs/guides/feeds.md').filter(([, code]) => code.startsWith('// chat.tsx'))
  const blocks = [...codeOf('docs/guides/games.md'), ...withFilesAssembled(chat)]
  expect(problemsIn(blocks, [KNOWN], { strict: true })).toEqual([])
})

it('states the output of every sample that a test runs, and of no other', () => {
  const samples = Object.values(SAMPLES)
  expect(samples.flatMap(findUnstatedOutput)).toEqual([])

  const stated = pages.flatMap(codeOf).flatMap(([, code]) => getStatedOutput(code))
  expect(stated.sort()).toEqual(samples.flatMap(getStatedOutput).sort())
})

it('type-checks every example in the doc comments of the public API', () => {
  const blocks = examples()
  expect(blocks.length).toBeGreaterThan(100)
  expect(problemsApart(blocks, [KNOWN, KNOWN_TO_EXAMPLES])).toEqual([])
})
