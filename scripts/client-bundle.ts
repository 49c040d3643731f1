// Bundles the client for the npm package, for pages without a bundler, and for size measurements.

import { readFileSync } from 'node:fs'
import { basename, join, win32 } from 'node:path'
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
 * The chunks that most pages load. Each contains its module, and whatever that imports statically
 * and no earlier chunk has. Bundlers would otherwise split them into a hundred small files, one for
 * each set of features that shares some code.
 */
const CHUNKS = {
  connect: 'client/connect.ts',
  // Stored identities and logins need these two, and must not wait for the core.
  clock: 'client/core/base/clock-watch.ts',
  codecs: 'protocol/core/base/basic-codecs.ts',
  core: 'client/start-client.ts',
  // Every client loads these two at the same moment, and they compress better as one file.
  requests: ['client/core/edge/requests.ts', 'client/reports.ts'],
  direct: 'client/core/webrtc/direct-connections.ts',
  cryptography: 'protocol/core/crypto/suite-selector.ts',
}

/**
 * The package has further chunks for the modules that the core shares with code that must run
 * without it: a server, React's hooks, and a stored document.
 *
 * The order matters, because a module goes to the first chunk that reaches it. List a shared module
 * before every chunk that imports it. test/project/package/imports.build.test.ts and the tests that
 * withhold the core fail if one is missing.
 */
const { connect: FIRST_SCRIPT, clock: CLOCK, codecs: CODECS, ...LATER_CHUNKS } = CHUNKS
const PACKAGE_CHUNKS = {
  errors: 'protocol/core/base/errors.ts',
  version: 'protocol/core/base/version.ts',
  // `identities` needs this one, and does not need `connect`.
  loader: 'client/core/base/lazy-code.ts',
  connect: FIRST_SCRIPT,
  codecs: CODECS,
  clock: CLOCK,
  cbor: 'protocol/core/base/cbor.ts',
  'read-stream': 'protocol/core/base/read-stream.ts',
  'refusal-error': 'protocol/core/edge/refusal-error.ts',
  'error-response': 'protocol/core/edge/error-response.ts',
  'server-user': 'protocol/core/access/server-user.ts',
  'token-bucket': 'protocol/core/base/token-bucket.ts',
  // With these two in the core, every React application would have the core in its first script.
  backoff: 'protocol/core/base/backoff.ts',
  'once-per': 'client/core/base/once-per.ts',
  // A stored document opens with these, and must not wait for the core.
  handles: [
    'client/core/base/deadline.ts',
    'client/core/base/handles.ts',
    'client/core/base/machine-runner.ts',
    'client/core/base/presence.ts',
    'protocol/core/base/codec.ts',
    'protocol/core/base/timeouts.ts',
  ],
  ...LATER_CHUNKS,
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
 * Noble keeps SHA-256 in one module with SHA-512, which other chunks need. An application's bundler
 * would send both to every page, so the package includes the part that this module uses.
 */
const KEY_SCHEDULE = 'protocol/core/room/key/crypto/schedule.ts'

const COPY_SUFFIX = '?copy'

/**
 * Does the same for a page. If the core shared noble's helpers with the JavaScript cryptography, a
 * join would have to wait for the core.
 */
const keyScheduleCopy: Plugin = {
  name: 'key-schedule-copy',
  async resolveId(id, importer = '') {
    const isOfKeySchedule = importer === join(root, KEY_SCHEDULE) && isPackageImport(id)
    if (!isOfKeySchedule && !importer.endsWith(COPY_SUFFIX)) {
      return undefined
    }

    const original = await this.resolve(id, importer.replace(COPY_SUFFIX, ''))
    return original && original.id + COPY_SUFFIX
  },
  load: (id) =>
    id.endsWith(COPY_SUFFIX) ? readFileSync(id.replace(COPY_SUFFIX, ''), 'utf8') : null,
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
    return fields
      .filter(({ key, value, computed }) => key.type === 'Identifier' && !value && !computed)
      .reduceRight((text, { start, end }) => text.slice(0, start) + text.slice(end), code)
  },
}

/** Rolldown keeps its helpers in a file that a page would discover only when the core arrives. */
const runtimePreload: Plugin = {
  name: 'runtime-preload',
  renderChunk(code, { name }, _options, { chunks }) {
    const runtime = Object.values(chunks).find((chunk) => chunk.name === 'rolldown-runtime')
    if (name !== 'waypost' || runtime === undefined) {
      return null
    }

    // The chunks that import the file report a failure.
    return `import('./${basename(runtime.fileName)}').catch(() => {});\n${code}`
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

function isLeftToApplication(id: string, importer = ''): boolean {
  return isPackageImport(id) && importer !== join(root, KEY_SCHEDULE)
}

function groupOf(name: string, ids: readonly string[]) {
  return { name, test: (id: string) => ids.includes(id), includeDependenciesRecursively: true }
}

function groupsOf(chunks: Readonly<Record<string, string | readonly string[]>>) {
  return Object.entries(chunks).map(([name, paths]) => {
    const ids = [paths].flat().map((path) => join(root, path))
    return groupOf(name, ids)
  })
}

/**
 * Without a bundler, nothing preloads a chunk's imports, and each would cost a round trip. So the
 * first file also has the small modules that the core imports.
 */
function pageGroups() {
  const { connect, clock, codecs, ...later } = CHUNKS
  const first = [PAGE_ENTRY, ...[connect, clock, codecs].map((path) => join(root, path))]
  return [groupOf('waypost', first), ...groupsOf(later)]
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
}

export async function bundleClient({
  entries,
  chunkNames,
  use,
  plugins = [],
}: ClientBundleOptions): Promise<readonly OutputChunk[]> {
  const isPage = use === 'page'
  const groups = isPage ? pageGroups() : groupsOf(PACKAGE_CHUNKS)

  await using bundle = await rolldown({
    cwd: root,
    input: entries,
    platform: 'browser',
    external: isPage ? /^node:/ : isLeftToApplication,
    preserveEntrySignatures: isPage ? 'allow-extension' : 'strict',
    ...(!isPage && { optimization: INLINE_CONSTANTS, experimental: KEEP_IMPORT_TARGETS }),
    plugins: [
      ...plugins,
      pageEntry,
      ...(isPage ? [keyScheduleCopy, runtimePreload] : [omitFieldDeclarations]),
    ],
  })

  const { output } = await bundle.generate({
    format: 'es',
    minify: isPage ? true : FOLD_CONSTANTS,
    ...(isPage && { postBanner: COMPILE_AHEAD }),
    chunkFileNames: chunkNames,
    codeSplitting: { groups },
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
