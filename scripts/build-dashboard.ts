// Builds the files that an edge serves: the dashboard, and the client for pages without a bundler.

import { hash } from 'node:crypto'
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { basename, join, parse } from 'node:path'
import { build, type Plugin } from 'esbuild'
import type { Plugin as ClientPlugin } from 'rolldown'
import { bundlePlaygroundDevice } from './build-playground.ts'
import { browserBundle } from './bundle.ts'
import { bundlePageClient } from './client-bundle.ts'
import { dist, root } from './paths.ts'

/**
 * The dashboard loads nothing from other origins, and no page may frame it. Pages of other origins
 * may load the client.
 */
export const DASHBOARD_HEADERS: Readonly<Record<string, string>> = {
  'Access-Control-Allow-Origin': '*',
  'Content-Security-Policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
    "worker-src 'self' blob:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'X-Content-Type-Options': 'nosniff',
  'Referrer-Policy': 'no-referrer',
  'Cross-Origin-Opener-Policy': 'same-origin',
  'Permissions-Policy': 'camera=(), microphone=(), geolocation=()',
}

/**
 * Makes the dashboard import the client from `waypost.js`, like any other page, instead of bundling
 * it.
 */
const client: Plugin = {
  name: 'client',
  setup: ({ onResolve }) =>
    onResolve({ filter: /\/client\/index\.ts$/ }, () => ({ path: './waypost.js', external: true })),
}

/** Returns the dashboard's files by name. The plugins apply to the client bundle. */
export async function dashboardFiles(
  plugins?: readonly ClientPlugin[],
): Promise<ReadonlyMap<string, Uint8Array>> {
  const source = join(root, 'dashboard')
  const names = readdirSync(source, { recursive: true, encoding: 'utf8' })
  const pages = names.filter((name) => /^[^/\\]+\.(html|svg)$/.test(name))
  // Each page of the dashboard loads its stylesheet together with its code.
  const entries = names.filter((name) =>
    /^(main\.tsx|style\.css)$|-worker\.ts$|[/\\].*\.css$/.test(name),
  )
  const { outputFiles } = await build({
    ...browserBundle,
    plugins: [client],
    entryPoints: entries.map((name) => ({ in: join(source, name), out: parse(name).name })),
    outdir: source,
    write: false,
  })
  return new Map([
    ['playground-device.js', await bundlePlaygroundDevice(plugins)],
    ...pages.map((name) => [name, readFileSync(join(source, name))] as const),
    ...outputFiles.map(({ path, contents }) => [basename(path), contents] as const),
    ...(await bundlePageClient(plugins)).map(
      ({ fileName, code }) => [fileName, Buffer.from(code)] as const,
    ),
  ])
}

/**
 * Returns the dashboard's files and headers in the format that `edgeWith` (workers/mounted-edge.ts)
 * expects.
 */
export async function packedDashboard(plugins?: readonly ClientPlugin[]) {
  const files = [...(await dashboardFiles(plugins))].map(([name, content]) => [
    name,
    {
      text: new TextDecoder().decode(content),
      etag: `"${hash('sha256', content, 'base64url').slice(0, 22)}"`,
    },
  ])
  return { headers: DASHBOARD_HEADERS, files: Object.fromEntries(files) }
}

/** Writes the dashboard to dist/dashboard, where wrangler looks for it. */
export async function buildDashboard(): Promise<void> {
  const headers = Object.entries(DASHBOARD_HEADERS).map(([name, value]) => `  ${name}: ${value}\n`)
  const files = new Map(await dashboardFiles())
  replaceFolder(
    join(dist, 'dashboard'),
    files.set('_headers', Buffer.from(`/*\n${headers.join('')}`)),
  )
}

/** Writes only the changed files, each atomically, because an edge may be serving the folder. */
export function replaceFolder(folder: string, files: ReadonlyMap<string, Uint8Array>): void {
  mkdirSync(folder, { recursive: true })
  for (const [name, contents] of files) {
    const path = join(folder, name)
    if (existsSync(path) && readFileSync(path).equals(contents)) continue
    const draft = `${path}.${process.pid}.draft`
    writeFileSync(draft, contents)
    renameSync(draft, path)
  }
  for (const name of readdirSync(folder))
    if (!files.has(name) && !name.endsWith('.draft'))
      rmSync(join(folder, name), { recursive: true, force: true })
}
