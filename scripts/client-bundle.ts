// Bundles the client: for the npm package, for pages without a bundler, and to measure it.

import { join } from 'node:path'
import { type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { root } from './paths.ts'

const CORE = join(root, 'client', 'index.ts')

/**
 * Chromium compiles a function when it is first called, on the page's own thread. If the file begins with this line, it compiles all of
 * them while the file loads, on another thread (version 136, 2025). That saves up to half of the time to a first message.
 */
const COMPILE_AHEAD = '//# allFunctionsCalledOnLoad'

/** An application may import these without `connect`. They are a file of their own, because a bundler drops whole files best. */
const WITHOUT_CONNECT = /[\\/](errors|version)\.ts$/
/** Cryptography in JavaScript, for browsers that lack an algorithm. */
const CRYPTOGRAPHY = /\/crypto\/(noble|hybrid-kem|suite-selector)\.ts$/
/** A server imports these with `waypost/token`, and needs no client. */
const TOKEN_RULES = /\/access\/access\.ts$/
/** Small parts that some pages need early. In one of the large files below, they would make a page load that file. */
const SMALL = /\/tokens\.ts$/
/**
 * Code that most pages need soon after their first message, such as direct connections. It is one file. Many small files would need more
 * requests, and the first file would have to name them all.
 */
const LATER =
  /\/(client|protocol)\/core\/(?!.*(identity\/|storage\/|access\/|blake3|tunnel-socket|tunnel\/events))/

export interface ClientBundleOptions {
  /** Sources by the names of their files. */
  readonly entries: Readonly<Record<string, string>>
  /** The name pattern of files that load later. */
  readonly chunkNames: string
  /**
   * `page`: minified, with all packages in it. The first file exports what later ones need, so it has no other file before it.
   * `package`: for bundlers. Packages are imported by name.
   */
  readonly use: 'page' | 'package'
  readonly plugins?: readonly Plugin[]
}

/**
 * All that `client/index.ts` imports is one file, so that a page loads it with one request. Bundlers would make many small files of what
 * that file and later ones share.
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
    minify: isPage,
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

/** Returns the client as an edge serves it. Pages import `waypost.js`, which loads the others. */
export function bundlePageClient(plugins: readonly Plugin[] = []): Promise<readonly OutputChunk[]> {
  return bundleClient({
    entries: { waypost: 'client/index.ts' },
    chunkNames: 'waypost-[name]-[hash].js',
    use: 'page',
    plugins,
  })
}
