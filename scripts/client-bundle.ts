// Bundles the client for the npm package, for pages without a bundler, and for size measurements.

import { join, win32 } from 'node:path'
import { type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { root, withForwardSlashes } from './paths.ts'

const CORE = join(root, 'client', 'index.ts')

/**
 * Chromium compiles a function when it is first called, on the page's main thread. If a file begins
 * with this line, Chromium 136 and later instead compiles all of its functions on a background
 * thread while the file loads. That reduces the time to the first message by up to half.
 */
const COMPILE_AHEAD = '//# allFunctionsCalledOnLoad'

/**
 * An application may import these modules without `connect`. They get a separate chunk, because
 * bundlers are best at removing unused code when it fills a whole file.
 */
const WITHOUT_CONNECT = /\/base\/(errors|version)\.ts$/
/**
 * JavaScript implementations of the cryptographic algorithms, for browsers that lack native
 * support.
 */
const CRYPTOGRAPHY = /\/crypto\/(noble|hybrid-kem|suite-selector)\.ts$/
/**
 * Servers import this module through `waypost/server`, and should not have to load the client with
 * it.
 */
const TOKEN_RULES = /\/access\/access\.ts$/
/**
 * Small modules that some pages need early. They get a separate chunk, so that those pages do not
 * have to load a large one.
 */
const SMALL = /\/tokens\.ts$/
/**
 * What a page needs to connect directly, and to find out why a socket has failed. It loads while
 * the first room is being joined.
 */
const DIRECT = /\/(direct-connections|later-keys|diagnosis)\.ts$/
/**
 * Noble keeps SHA-256 in one module with SHA-512, which other chunks need. An application's bundler
 * would send both to every page, so the package includes the part that this module uses.
 */
const KEY_SCHEDULE = /\/room\/key\/crypto\/schedule\.ts$/
/**
 * The parts of noble that the key schedule shares with the fallback cryptography and with features.
 * The bundle that an edge serves has only one copy of them, so they need chunks of their own.
 */
const HASH_HELPERS = /\/@noble\/hashes\/(utils|_u64)\.js$/
const SHA2 = /\/@noble\/hashes\/(sha2|hmac)\.js$/
/**
 * What the room key shares with features. It is separate, so that a page which joins no room does
 * not download the room key for it.
 */
const SHARED_WITH_KEY =
  /\/core\/(base\/(codec|bounded-map|once-per|random|platform)|crypto\/equal-macs|identity\/compact-signatures)\.ts$/
/**
 * Code that only some applications use, in chunks of its own. This does not apply to the bundle
 * that an edge serves, whose pages could not download these chunks during an outage of that edge.
 */
const OPTIONAL = {
  'feature-helpers':
    /\/core\/.*\/(admit-content|bucket-table|frame-splitter|hpke|identity-errors|json|meeting|open-handle|passphrase-key|relay-score|traffic|within)\.ts$/,
  streams:
    /\/core\/(streams\/|channels\/(files\/|transfers|stream-router|waiting-streams)|host\/open-stream)/,
  extras:
    /\/(password-filter|room-password|password\/machine|debug-log|node-web-socket|node-stun)\.ts$/,
}
/**
 * The rest of the core, which a page can come to need without any call from the application:
 * failover and the host of features. It loads five seconds after the first join, because the site
 * may later be down, or may have replaced its files with a new release.
 */
const LATER =
  /\/(client|protocol)\/core\/(?!.*(identity\/|storage\/|access\/|blake3|noble-classical|pure-ed25519|edge\/tunnel))/
/** The reports, which load at the same time. */
const STANDBY = /\/client\/standby\.ts$/

/** Rolldown also asks about resolved paths, which begin with a letter on Windows. */
export const isPackageImport = (id: string): boolean => /^[\w@]/.test(id) && !win32.isAbsolute(id)

/** Returns a test of module IDs, which are paths with the system's own separators. */
export function pathMatcher(pattern: RegExp): (id: string) => boolean {
  return (id) => pattern.test(withForwardSlashes(id))
}

const isLater = pathMatcher(LATER)
const isOptional = (id: string) =>
  Object.values(OPTIONAL).some((pattern) => pathMatcher(pattern)(id))

function isLeftToApplication(id: string, importer = ''): boolean {
  return isPackageImport(id) && !pathMatcher(KEY_SCHEDULE)(importer)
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

/**
 * Puts everything that `client/index.ts` imports statically into one file, so that a page loads it
 * with one request. By default, bundlers would split the code that it shares with lazily loaded
 * chunks into many small files.
 */
export async function bundleClient({
  entries,
  chunkNames,
  use,
  plugins = [],
}: ClientBundleOptions): Promise<readonly OutputChunk[]> {
  const isPage = use === 'page'
  const [entry = ''] = Object.keys(entries).filter((each) => entries[each] === 'client/index.ts')
  const name = isPage ? entry : 'core'
  const core = new Set<string>()
  await using bundle = await rolldown({
    cwd: root,
    input: entries,
    platform: 'browser',
    external: isPage ? /^node:/ : isLeftToApplication,
    preserveEntrySignatures: isPage ? 'allow-extension' : 'strict',
    plugins: [
      ...plugins,
      {
        name: 'core',
        buildEnd() {
          const add = (id: string) => {
            if (core.has(id)) return
            core.add(id)
            for (const imported of this.getModuleInfo(id)?.importedIds ?? []) add(imported)
          }
          add(CORE)
        },
      },
    ],
  })
  const { output } = await bundle.generate({
    format: 'es',
    minify: isPage,
    ...(isPage && { postBanner: COMPILE_AHEAD }),
    chunkFileNames: chunkNames,
    codeSplitting: {
      groups: [
        ...(isPage ? [] : [{ name: 'errors', test: pathMatcher(WITHOUT_CONNECT) }]),
        { name, test: (id) => core.has(id) && (isPage || id !== CORE) },
        ...(isPage ? [] : [{ name: 'access', test: pathMatcher(TOKEN_RULES) }]),
        { name: 'small', test: pathMatcher(SMALL) },
        ...(isPage ? [{ name: 'hash-helpers', test: pathMatcher(HASH_HELPERS) }] : []),
        { name: 'cryptography', test: pathMatcher(CRYPTOGRAPHY) },
        ...(isPage ? [{ name: 'sha2', test: pathMatcher(SHA2) }] : []),
        { name: 'helpers', test: pathMatcher(SHARED_WITH_KEY) },
        { name: 'direct', test: pathMatcher(DIRECT) },
        {
          name: 'later',
          test: (id) => isLater(id) && (isPage || !isOptional(id)),
        },
        ...Object.entries(OPTIONAL).map(([name, pattern]) => ({
          name,
          test: pathMatcher(pattern),
        })),
        { name: 'standby', test: pathMatcher(STANDBY) },
      ],
    },
  })
  return output.filter((file) => file.type === 'chunk')
}

/**
 * Returns the client as an edge serves it. Pages import `waypost.js`, which loads the other chunks.
 */
export function bundlePageClient(plugins: readonly Plugin[] = []): Promise<readonly OutputChunk[]> {
  return bundleClient({
    entries: { waypost: 'client/index.ts' },
    chunkNames: 'waypost-[name]-[hash].js',
    use: 'page',
    plugins,
  })
}
