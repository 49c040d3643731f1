// Bundles the client for the npm package, for pages without a bundler, and for size measurements.

import { join } from 'node:path'
import { type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { root } from './paths.ts'

const CORE = join(root, 'client', 'index.ts')

/**
 * Chromium compiles a function when it is first called, on the page's main thread. If a file begins with this line, Chromium 136 and later
 * instead compiles all of its functions on a background thread while the file loads. That reduces the time to the first message by up to
 * half.
 */
const COMPILE_AHEAD = '//# allFunctionsCalledOnLoad'

/**
 * An application may import these modules without `connect`. They get a separate chunk, because bundlers are best at removing unused code
 * when it fills a whole file.
 */
const WITHOUT_CONNECT = /[\\/]base[\\/](errors|version)\.ts$/
/** JavaScript implementations of the cryptographic algorithms, for browsers that lack native support. */
const CRYPTOGRAPHY = /\/crypto\/(noble|hybrid-kem|suite-selector)\.ts$/
/** Servers import this module through `waypost/token`, and should not have to load the client with it. */
const TOKEN_RULES = /\/access\/access\.ts$/
/** Small modules that some pages need early. They get a separate chunk, so that those pages do not have to load a large one. */
const SMALL = /\/tokens\.ts$/
/**
 * Code that most pages need soon after their first message, such as direct connections. It is bundled into one chunk, because many small
 * chunks would need more requests, and the entry file would have to list them all.
 */
const LATER =
  /\/(client|protocol)\/core\/(?!.*(identity\/|storage\/|access\/|blake3|pure-ed25519|tunnel-socket|tunnel\/events))/

/**
 * The package keeps its names, layout and doc comments, but its constants are folded into the code that uses them. An application's bundler
 * cannot do that later, because it turns each top-level `const` into a `var` first.
 */
const FOLD_CONSTANTS = {
  compress: { sequences: false, joinVars: false },
  mangle: false,
  codegen: { removeWhitespace: false },
}

export interface ClientBundleOptions {
  /** The source path of each entry point, keyed by its output name. */
  readonly entries: Readonly<Record<string, string>>
  /** The file name pattern for lazily loaded chunks. */
  readonly chunkNames: string
  /**
   * A `page` bundle is minified and includes all dependencies. Its entry file exports what later chunks need, so no shared chunk has to
   * load first. A `package` bundle is meant for other bundlers, and imports its dependencies by name.
   */
  readonly use: 'page' | 'package'
  readonly plugins?: readonly Plugin[]
}

/**
 * Puts everything that `client/index.ts` imports statically into one file, so that a page loads it with one request. By default, bundlers
 * would split the code that it shares with lazily loaded chunks into many small files.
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
    external: isPage ? /^node:/ : /^[\w@]/,
    preserveEntrySignatures: isPage ? 'allow-extension' : 'strict',
    // Without this, the initial script would have to export every constant that only later chunks need.
    optimization: { inlineConst: { mode: 'all', pass: 2 } },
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
    minify: isPage || FOLD_CONSTANTS,
    ...(isPage && { postBanner: COMPILE_AHEAD }),
    chunkFileNames: chunkNames,
    codeSplitting: {
      groups: [
        ...(isPage ? [] : [{ name: 'errors', test: WITHOUT_CONNECT }]),
        { name, test: (id) => core.has(id) && (isPage || id !== CORE) },
        ...(isPage ? [] : [{ name: 'access', test: TOKEN_RULES }]),
        { name: 'small', test: SMALL },
        { name: 'cryptography', test: CRYPTOGRAPHY },
        { name: 'later', test: LATER },
      ],
    },
  })
  return output.filter((file) => file.type === 'chunk')
}

/** Returns the client as an edge serves it. Pages import `waypost.js`, which loads the other chunks. */
export function bundlePageClient(plugins: readonly Plugin[] = []): Promise<readonly OutputChunk[]> {
  return bundleClient({
    entries: { waypost: 'client/index.ts' },
    chunkNames: 'waypost-[name]-[hash].js',
    use: 'page',
    plugins,
  })
}
