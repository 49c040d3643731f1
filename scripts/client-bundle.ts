// Bundles the client for the npm package, for pages without a bundler, and for size measurements.

import { readFileSync } from 'node:fs'
import { join, win32 } from 'node:path'
import { type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { type ESTree, parseSync, Visitor } from 'rolldown/utils'
import manifest from '../package.json' with { type: 'json' }
import { root } from './paths.ts'

/**
 * Chromium compiles a function when it is first called, on the page's main thread. If a file begins
 * with this line, Chromium 136 and later instead compiles all of its functions on a background
 * thread while the file loads. That reduces the time to the first message by up to half.
 */
const COMPILE_AHEAD = '//# allFunctionsCalledOnLoad'

/**
 * Rooms and features both use these. They belong to the core's chunk, because a feature would
 * otherwise load the rooms' chunk for them. test/project/package/imports.build.test.ts checks that.
 */
const SHARED_WITH_FEATURES = [
  'client/core/base/once-per.ts',
  'client/core/edge/edge-socket.ts',
  'client/rooms/room-handles.ts',
  'protocol/core/base/formats/codec.ts',
  'protocol/core/base/token-bucket.ts',
  'protocol/core/link/direct-watch.ts',
  'protocol/core/reconnecting-socket/reconnecting-socket.ts',
  'protocol/core/wire/batch.ts',
  'protocol/core/wire/feature-absence.ts',
]

/** These entry points must not load the client's core. */
const STANDALONE_ENTRIES = ['client/dht/reader.ts', 'client/features/server/index.ts']

/** All entry points must throw the same `WaypostError`, so they get no copy of it. */
const ERRORS_MODULE = join(root, 'protocol/core/base/errors.ts')

/** Gives each standalone entry point its own copy of the modules that it shares with the core. */
const copyForStandalone: Plugin = {
  name: 'copy-for-standalone',
  async resolveId(source, importer = '') {
    const [path = '', inheritedCopy] = importer.split('?copy=')
    const copy =
      inheritedCopy ?? STANDALONE_ENTRIES.findIndex((entry) => join(root, entry) === path)
    const resolved = copy !== -1 && source.startsWith('.') && (await this.resolve(source, path))
    if (!resolved) {
      return undefined
    }

    const id = resolved.id === ERRORS_MODULE ? resolved.id : `${resolved.id}?copy=${copy}`
    return { id, moduleSideEffects: false }
  },
  load(id) {
    const [path = '', copy] = id.split('?copy=')
    return copy === undefined ? undefined : { code: readFileSync(path, 'utf8'), moduleType: 'ts' }
  },
}

/**
 * An application's bundler turns our constants into variables before it minifies, and then cannot
 * inline them. So the package does that itself. Each pass resolves one more level of constants that
 * are derived from others.
 */
const INLINE_CONSTANTS = { inlineConst: { mode: 'all', pass: 3 } } as const

/**
 * Keeps a small file for each target of `import()`. Rolldown would otherwise wrap the target in a
 * namespace object inside its chunk, which costs every page the wrappers and a file of helpers.
 */
const KEEP_IMPORT_TARGETS = { chunkOptimization: false }

/** Folds the constants within each chunk, and keeps the names and lines that a debugger shows. */
const FOLD_CONSTANTS = {
  compress: { joinVars: false, sequences: false, keepNames: { function: true, class: true } },
  mangle: false,
  codegen: { removeWhitespace: false },
}

/**
 * A public field such as `readonly name: string` is there for its type, but would reach the page as
 * `name;`. This removes those, as if each had been written with `declare`.
 */
const omitFieldDeclarations: Plugin = {
  name: 'omit-field-declarations',
  renderChunk(code, { fileName }) {
    const fields: ESTree.PropertyDefinition[] = []
    const visitor = new Visitor({ PropertyDefinition: (field) => fields.push(field) })
    visitor.visit(parseSync(fileName, code).program)

    // Removing the last one first keeps the offsets of the others valid.
    const withoutFields = fields
      .filter(({ key, value, computed }) => key.type === 'Identifier' && !value && !computed)
      .reduceRight((text, { start, end }) => text.slice(0, start) + text.slice(end), code)

    // Each field leaves an empty line behind, so the source map stays valid.
    return { code: withoutFields, map: null }
  },
}

/** `waypost.js` exports these entry points of the package, because a page imports only one URL. */
const PAGE_EXPORTS = ['.', './attachments', './calls', './mail']
const PAGE_ENTRY = '\0waypost'

const pageEntry: Plugin = {
  name: 'page-entry',
  resolveId: (id) => (id === PAGE_ENTRY ? id : undefined),
  load(id) {
    if (id !== PAGE_ENTRY) {
      return undefined
    }

    return Object.entries<string | { default: string }>(manifest.exports)
      .filter(([name]) => PAGE_EXPORTS.includes(name))
      .map(([, target]) => (typeof target === 'string' ? target : target.default))
      .map((built) => join(root, built.replace('dist/', '').replace(/js$/, 'ts')))
      .map((source) => `export * from ${JSON.stringify(source)}`)
      .join('\n')
  },
}

/** Rolldown also asks about resolved paths, which begin with a letter on Windows. */
export const isPackageImport = (id: string): boolean => /^[\w@]/.test(id) && !win32.isAbsolute(id)

/** Each chunk has its modules, and whatever those import statically and no earlier chunk has. */
function groupOf(name: string, ids: readonly string[]) {
  return { name, test: (id: string) => ids.includes(id), includeDependenciesRecursively: true }
}

/**
 * Bundlers would split the client into dozens of small files, one for each set of lazily loaded
 * features that shares some code. So we make one chunk of the core, and one of the rooms.
 */
function groupsFor(use: ClientBundleOptions['use']) {
  // With pure-aead.ts in it, the ciphers that load later import this chunk. Bundlers would
  // otherwise split off what they share with it, which costs a chat more files.
  const xWing = groupOf('x-wing', [
    join(root, 'protocol/core/crypto/hybrid-kem.ts'),
    join(root, 'protocol/core/crypto/pure-aead.ts'),
  ])

  if (use === 'page') {
    return [groupOf('waypost', [PAGE_ENTRY]), xWing]
  }

  const core = ['client/startup/create-client.ts', ...SHARED_WITH_FEATURES]

  return [
    // An application that imports only `identities` or `WaypostError` needs no more than this.
    groupOf('loader', [join(root, 'client/core/base/lazy-code.ts')]),
    groupOf(
      'core',
      core.map((path) => join(root, path)),
    ),
    groupOf('rooms', [join(root, 'client/startup/with-rooms.ts')]),
    xWing,
  ]
}

export interface ClientBundleOptions {
  /** The source path of each entry point, keyed by its output name. */
  readonly entries: Readonly<Record<string, string>>
  /** The file name pattern for lazily loaded chunks. */
  readonly chunkNames: string
  /**
   * A `page` bundle is minified and includes all dependencies. Its entry file exports what later
   * chunks need, so no shared chunk has to load first. A `package` bundle is meant for other
   * bundlers, and imports its dependencies by name.
   */
  readonly use: 'page' | 'package'
  readonly plugins?: readonly Plugin[]
  /** Gives each chunk a `map`, without changing its code. */
  readonly withSourceMaps?: boolean
}

export async function bundleClient({
  entries,
  chunkNames,
  use,
  plugins = [],
  withSourceMaps = false,
}: ClientBundleOptions): Promise<readonly OutputChunk[]> {
  const isPage = use === 'page'

  await using bundle = await rolldown({
    cwd: root,
    input: entries,
    platform: 'browser',
    checks: {
      // An entry point keeps its 'use client', which a test of waypost/react checks.
      moduleLevelDirective: false,
      // `waypost.js` includes features, which import at once some code that a chat loads later.
      ineffectiveDynamicImport: !isPage,
    },
    external: isPage ? /^node:/ : isPackageImport,
    preserveEntrySignatures: isPage ? 'allow-extension' : 'strict',
    ...(!isPage && { optimization: INLINE_CONSTANTS, experimental: KEEP_IMPORT_TARGETS }),
    plugins: [...plugins, pageEntry, ...(isPage ? [] : [copyForStandalone, omitFieldDeclarations])],
  })

  const { output } = await bundle.generate({
    format: 'es',
    sourcemap: withSourceMaps && 'hidden',
    minify: isPage ? true : FOLD_CONSTANTS,
    ...(isPage && { postBanner: COMPILE_AHEAD }),
    chunkFileNames: chunkNames,
    codeSplitting: { groups: groupsFor(use) },
  })

  return output.filter((file) => file.type === 'chunk')
}

/**
 * Returns the client as an edge serves it. Pages import `waypost.js`, which loads the other chunks.
 */
export function bundlePageClient(plugins: readonly Plugin[] = []): Promise<readonly OutputChunk[]> {
  return bundleClient({
    entries: { waypost: PAGE_ENTRY },
    chunkNames: 'waypost-[name]-[hash].js',
    use: 'page',
    plugins,
  })
}
