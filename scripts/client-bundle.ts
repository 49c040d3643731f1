// Bundles the client for the npm package, for pages without a bundler, and for size measurements.

import { join, win32 } from 'node:path'
import { type OutputChunk, type Plugin, rolldown } from 'rolldown'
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
  core: 'client/connect.ts',
  requests: 'client/core/edge/requests.ts',
  direct: 'client/core/webrtc/direct-connections.ts',
  cryptography: 'protocol/core/crypto/suite-selector.ts',
}

/** A server imports these without `connect`, and should not have to load the client with them. */
const PACKAGE_CHUNKS = {
  errors: 'protocol/core/base/errors.ts',
  version: 'protocol/core/base/version.ts',
  ...CHUNKS,
}

/**
 * Noble keeps SHA-256 in one module with SHA-512, which other chunks need. An application's bundler
 * would send both to every page, so the package includes the part that this module uses.
 */
const KEY_SCHEDULE = 'protocol/core/room/key/crypto/schedule.ts'

/** `waypost.js` exports these entry points of the package, because a page imports only one URL. */
const PAGE_EXPORTS = ['.', './attachments', './calls', './failover', './mail', './peer-exchange']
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
  const chunks = isPage ? CHUNKS : PACKAGE_CHUNKS

  await using bundle = await rolldown({
    cwd: root,
    input: entries,
    platform: 'browser',
    external: isPage ? /^node:/ : isLeftToApplication,
    preserveEntrySignatures: isPage ? 'allow-extension' : 'strict',
    plugins: [...plugins, pageEntry],
  })

  const { output } = await bundle.generate({
    format: 'es',
    minify: isPage,
    ...(isPage && { postBanner: COMPILE_AHEAD }),
    chunkFileNames: chunkNames,
    codeSplitting: {
      groups: Object.entries(chunks).map(([name, path]) => ({
        // A page finds the core in its first file.
        name: isPage && name === 'core' ? 'waypost' : name,
        test: (id) => id === join(root, path) || (isPage && name === 'core' && id === PAGE_ENTRY),
        includeDependenciesRecursively: true,
      })),
    },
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
