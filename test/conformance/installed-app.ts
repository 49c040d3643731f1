// Installs the packed package into a temporary application, builds the peer of app/ against it, and
// serves that peer's page.

import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { basename, dirname, join, relative } from 'node:path'
import { build, type Plugin } from 'esbuild'
import manifest from '../../package.json' with { type: 'json' }
import { root } from '../../scripts/paths.ts'
import { temporaryFolder } from '../support/platforms/programs.ts'

/**
 * Maps the source file of each entry point to its specifier. The entry points under `waypost/edge`
 * run only in workerd, and `waypost/vite` only in a build, which test/apps covers.
 */
export const ENTRY_POINTS = new Map(
  Object.entries(manifest.exports).flatMap(([name, target]) => {
    const path =
      typeof target === 'string'
        ? undefined
        : /dist\/(?!edge\/|cli\/vite)(.+)\.js$/.exec(target.default)?.[1]
    return path === undefined
      ? []
      : [[join(root, `${path}.ts`), `waypost${name.slice(1)}`] as const]
  }),
)

/**
 * The policy that docs/browsers.md recommends, for edges on this machine. `img-src` is for the
 * favicon, which WebKit requests.
 */
const POLICY =
  "default-src 'none'; script-src 'self'; img-src 'self'; connect-src http://127.0.0.1:* ws://127.0.0.1:*; worker-src 'self' blob:"

export interface InstalledApp {
  /** The script for Node, Bun and Deno. */
  readonly script: string
  /** The address of the page. Every path that is not a script leads to it. */
  readonly url: string
  /** The specifiers of the entry points that the peer imports. */
  readonly imports: ReadonlySet<string>
}

export async function installApp(
  tarball: string,
  stack: AsyncDisposableStack,
): Promise<InstalledApp> {
  const folder = temporaryFolder(stack)
  install(tarball, folder)

  const imports = new Set<string>()
  await build({
    entryPoints: ['page', 'process', 'tasks'].map((name) =>
      join(import.meta.dirname, 'app', `${name}.ts`),
    ),
    outdir: folder,
    bundle: true,
    format: 'esm',
    packages: 'external',
    plugins: [importFromPackage(imports)],
  })

  return { script: join(folder, 'process.js'), url: await servePage(folder, stack), imports }
}

/**
 * Unpacks the tarball, and links the dependencies that it declares, so that no registry is needed.
 */
function install(tarball: string, folder: string): void {
  const modules = join(folder, 'node_modules')
  mkdirSync(join(modules, 'waypost'), { recursive: true })
  execFileSync('tar', ['-xzf', tarball, '-C', join(modules, 'waypost'), '--strip-components=1'])

  const { dependencies, optionalDependencies, peerDependencies } = manifest
  const names = [
    ...Object.keys({ ...dependencies, ...optionalDependencies, ...peerDependencies }),
    'react-dom',
  ]
  for (const name of names) {
    mkdirSync(dirname(join(modules, name)), { recursive: true })
    symlinkSync(join(root, 'node_modules', name), join(modules, name), 'junction')
  }

  writeFileSync(join(folder, 'package.json'), JSON.stringify({ type: 'module' }))
}

/** Replaces each import of a source file with the entry point that is built from it. */
function importFromPackage(imports: Set<string>): Plugin {
  return {
    name: 'import-from-package',
    setup(build) {
      build.onResolve({ filter: /^\.\.\// }, ({ path, resolveDir }) => {
        const source = join(resolveDir, path)
        const specifier = ENTRY_POINTS.get(source)
        if (specifier === undefined) {
          throw new Error(`${relative(root, source)} is not an entry point`)
        }

        imports.add(specifier)
        return { path: specifier, external: true }
      })
    },
  }
}

async function servePage(folder: string, stack: AsyncDisposableStack): Promise<string> {
  const { outputFiles } = await build({
    absWorkingDir: folder,
    entryPoints: ['page.js', 'tasks.js'],
    outdir: 'public',
    bundle: true,
    splitting: true,
    minify: true,
    format: 'esm',
    write: false,
  })

  const scripts = new Map(outputFiles.map(({ path, text }) => [`/${basename(path)}`, text]))
  scripts.set('/service-worker.js', '')

  const server = createServer(({ url = '' }, response) => {
    const script = scripts.get(url)
    response.setHeader('Content-Security-Policy', POLICY)
    response.setHeader('Content-Type', script === undefined ? 'text/html' : 'text/javascript')

    if (script !== undefined) {
      response.setHeader('Cache-Control', 'max-age=3600')
    }

    response.end(
      script ??
        '<!doctype html><meta charset="utf-8"><body><script type="module" src="/page.js"></script>',
    )
  })

  await once(server.listen(0, '127.0.0.1'), 'listening')
  stack.defer(() => server.close().closeAllConnections())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
}
