// Builds the files that an edge serves: the dashboard, and the client for pages without a bundler.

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
import { DASHBOARD_FOLDER, storedName } from '../protocol/core/edge/dashboard-assets.ts'
import { bundleDevice } from './build-playground.ts'
import { browserBundle } from './bundle.ts'
import { bundlePageClient } from './client-bundle.ts'
import { root } from './paths.ts'
import { EDGE_SECTIONS, type SectionLinks, type SectionName, siteHeader } from './site-header.ts'

/**
 * Makes the dashboard import the client from `waypost.js`, like any other page, instead of bundling
 * it.
 */
const client: Plugin = {
  name: 'client',
  setup: ({ onResolve }) =>
    onResolve({ filter: /\/client\/index\.ts$/ }, () => ({ path: './waypost.js', external: true })),
}

interface DashboardOptions {
  /** These apply to the client bundle. */
  readonly plugins?: readonly ClientPlugin[]
  /** What the header links to. */
  readonly sections?: SectionLinks
}

/** Returns the dashboard's files by name. */
export async function dashboardFiles({
  plugins,
  sections = EDGE_SECTIONS,
}: DashboardOptions = {}): Promise<ReadonlyMap<string, Uint8Array>> {
  const source = join(root, 'dashboard')
  const names = readdirSync(source, { recursive: true, encoding: 'utf8' })

  function withHeader(page: string, section: SectionName): Uint8Array {
    const html = readFileSync(join(source, page), 'utf8')
    return Buffer.from(html.replace('<!-- header -->', siteHeader(section, sections)))
  }

  // Each page of the dashboard loads its stylesheet together with its code.
  const entries = names.filter((name) =>
    /^(main\.tsx|api\.tsx|style\.css)$|-worker\.ts$|[/\\].*\.css$/.test(name),
  )
  const { outputFiles } = await build({
    ...browserBundle,
    plugins: [client],
    entryPoints: entries.map((name) => ({ in: join(source, name), out: parse(name).name })),
    outdir: source,
    write: false,
  })

  return new Map([
    ['playground-device.js', await bundleDevice('dashboard/playground/device/main.ts', plugins)],
    ['mesh-device.js', await bundleDevice('dashboard/mesh/device/main.ts', plugins)],
    ['index.html', withHeader('index.html', 'Dashboard')],
    ['api.html', withHeader('api.html', 'HTTP API')],
    ['icon.svg', readFileSync(join(source, 'icon.svg'))],
    ...outputFiles.map(({ path, contents }) => [basename(path), contents] as const),
    ...(await bundlePageClient(plugins)).map(
      ({ fileName, code }) => [fileName, Buffer.from(code)] as const,
    ),
  ])
}

/** Writes the dashboard's files into the static assets of a mounted edge. */
export function writeDashboardAssets(folder: string, files: ReadonlyMap<string, Uint8Array>): void {
  const stored = new Map([...files].map(([name, contents]) => [storedName(name), contents]))
  replaceFolder(join(folder, DASHBOARD_FOLDER), stored)
}

/** Writes only the changed files, each atomically, because an edge may be serving the folder. */
export function replaceFolder(folder: string, files: ReadonlyMap<string, Uint8Array>): void {
  mkdirSync(folder, { recursive: true })

  for (const [name, contents] of files) {
    const path = join(folder, name)
    if (existsSync(path) && readFileSync(path).equals(contents)) {
      continue
    }

    const draft = `${path}.${process.pid}.draft`
    writeFileSync(draft, contents)
    renameSync(draft, path)
  }

  for (const name of readdirSync(folder)) {
    if (!files.has(name) && !name.endsWith('.draft')) {
      rmSync(join(folder, name), { recursive: true, force: true })
    }
  }
}
