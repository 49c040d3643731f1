// Prepares a built site for Cloudflare. It adds the dashboard, cache rules, preload links, and a
// service worker, so that its start page also opens offline.
//
// A hashed file has a hash of its content in its name, so it never changes. Files are named by
// their URL paths, such as `/index.html`.

import { createHash } from 'node:crypto'
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join, posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { DASHBOARD_FOLDER, DASHBOARD_HEADERS } from '../../protocol/core/edge/dashboard-assets.ts'
import { BUILT_ASSETS } from '../local-edge/local-edge.ts'

const IMMUTABLE = 'Cache-Control: public, max-age=31536000, immutable'
/** Cloudflare allows 100 rules in `_headers`. We keep one free for the dashboard's pages. */
const RULES_MAX = 99
/** A page's preload links share one line, which Cloudflare limits to 2,000 characters. */
const PRELOADS_PER_PAGE_MAX = 10
/**
 * Larger files are not precached for offline use, because every visitor would have to download
 * them.
 */
const OFFLINE_FILE_BYTES_MAX = 2 * 1024 * 1024
/** Code has a higher limit, because the page may not start without it. */
const OFFLINE_CODE_BYTES_MAX = 8 * 1024 * 1024

/** Adds our files to the built site, and returns those of the `hashedFiles` that it has. */
export function prepareSite(
  site: string,
  edgePath: string,
  hashedFiles: readonly string[],
  { hasFallbackPage = false } = {},
): string[] {
  mkdirSync(site, { recursive: true })
  const files = listFiles(site)
  const hashed = files.filter((file) => hashedFiles.includes(file))

  // A wildcard would also cache the fallback page for a year, in a missing file's place.
  writeHeaders(site, files, hasFallbackPage ? hashed : coveringPatterns(hashed, files))

  if (files.includes('/index.html') && !files.includes('/sw.js')) {
    writeServiceWorker(site, files, hashed, edgePath)
  }

  cpSync(BUILT_ASSETS, site, { recursive: true })
  withholdDotfiles(site)

  return hashed
}

/** Dotfiles often hold secrets. The application's rules come last, so they can make exceptions. */
export function withholdDotfiles(site: string): void {
  const appRules = readIfExists(site, '.assetsignore')
  writeFileSync(join(site, '.assetsignore'), `.*\n!.well-known\n${appRules}`)
}

/**
 * Publishes the dashboard's pages as files at the edge's path. Without `run_worker_first`,
 * Cloudflare answers a navigation with a file or the fallback page, and never calls the Worker.
 */
export function addDashboardPages(site: string, edgePath: string): void {
  const dashboard = join(site, DASHBOARD_FOLDER)
  const pages = listFiles(dashboard).filter((file) => file.endsWith('.html.txt'))

  // `!` removes the value that one of the application's rules may have set.
  const headers = Object.entries(DASHBOARD_HEADERS).map(
    ([name, value]) => `  ! ${name}\n  ${name}: ${value}\n`,
  )
  appendFileSync(join(site, '_headers'), `\n${edgePath}/*\n${headers.join('')}`)

  for (const page of pages) {
    cpSync(join(dashboard, page), join(site, edgePath, posix.basename(page, '.txt')))
  }
}

function readIfExists(site: string, file: string): string {
  const path = join(site, file)
  return existsSync(path) ? readFileSync(path, 'utf8') : ''
}

/** Writes Cloudflare's `_headers` file: a year of caching for hashed files, and preload links. */
function writeHeaders(site: string, files: readonly string[], immutable: readonly string[]): void {
  // Not every page can have a rule, so those with the shortest paths come first.
  const pages = files
    .filter((file) => file.endsWith('.html'))
    .sort((one, other) => one.length - other.length)
    .slice(0, RULES_MAX)

  const preloads = new Map<string, Preload[]>()
  for (const page of pages) {
    preloads.set(pagePath(page), findPreloads(readIfExists(site, page), page, files))
  }

  const appRules = readIfExists(site, '/_headers')
  writeFileSync(join(site, '_headers'), headersFile(appRules, immutable, preloads))
}

/** Writes sw.js with a version that changes whenever one of its cached files does. */
function writeServiceWorker(
  site: string,
  files: readonly string[],
  hashed: readonly string[],
  edgePath: string,
): void {
  // To start offline, the index page also needs those of its scripts and styles that have no hash.
  const indexPreloads = findPreloads(readIfExists(site, '/index.html'), '/index.html', files)
  const indexAssets = indexPreloads.map(({ file }) => file)
  const unhashedAssets = indexAssets.filter((file) => !hashed.includes(file))

  // The name of a hashed file already stands for its content.
  const contents = ['/index.html', ...unhashedAssets].map((file) => readIfExists(site, file))
  const hash = createHash('sha256').update(contents.join()).update(hashed.join())
  const version = hash.digest('hex').slice(0, 16)

  const urlsToPrecache = (list: readonly string[]) =>
    list.filter((file) => shouldPrecache(site, file)).map(encodeURI)
  const hashedUrls = urlsToPrecache(hashed)
  const unhashedUrls = ['/', ...urlsToPrecache(unhashedAssets)]

  const source = serviceWorkerSource(version, hashedUrls, unhashedUrls, edgePath)
  writeFileSync(join(site, 'sw.js'), source)
}

function shouldPrecache(site: string, file: string): boolean {
  if (/\.(map|html)$/.test(file)) {
    return false
  }

  const isCode = /\.(m?js|wasm)$/.test(file)
  const bytesMax = isCode ? OFFLINE_CODE_BYTES_MAX : OFFLINE_FILE_BYTES_MAX
  return statSync(join(site, file)).size <= bytesMax
}

/** Returns the path at which a page is served: `/a/index.html` is `/a/`, and `/b.html` is `/b`. */
const pagePath = (file: string) => file.replace(/(?<=\/)index\.html$|\.html$/, '')

interface Preload {
  readonly file: string
  /** The file's entry in the `Link` header. */
  readonly link: string
}

/** Returns the site's own stylesheets and scripts that a page references. */
function findPreloads(html: string, page: string, files: readonly string[]): Preload[] {
  const withoutComments = html.replace(/<!--[\s\S]*?-->/g, '')
  const tags = withoutComments.match(/<(?:script|link)\b[^>]*>/gi) ?? []

  return tags
    .flatMap((tag) => toPreload(tag, page) ?? [])
    .filter(({ file }) => files.includes(file))
}

/** Returns undefined unless the tag loads a stylesheet or a script. */
function toPreload(tag: string, page: string): Preload | undefined {
  const isStyle = /\brel=["']?stylesheet/i.test(tag)
  const isModule = /\b(?:type=["']?module|rel=["']?modulepreload)/i.test(tag)
  const isScript = isModule || /^<script/i.test(tag)

  const address = /\s(?:src|href)=["']?([^"'\s>]+)/i.exec(tag)?.[1]
  if (address === undefined || !(isStyle || isScript)) {
    return undefined
  }

  const file = posix.resolve(posix.dirname(page), address)
  const parts = [`<${encodeURI(file)}>`, 'rel=preload', isStyle ? 'as=style' : 'as=script']

  // A browser uses a preloaded file only if the preload has the same CORS mode as the tag.
  if (isModule || /\scrossorigin/i.test(tag)) {
    parts.push('crossorigin')
  }

  return { file, link: parts.join('; ') }
}

/**
 * Cloudflare concatenates the values of all matching rules, so we do not set a header that the
 * application already sets.
 */
function headersFile(
  appRules: string,
  immutable: readonly string[],
  preloads: ReadonlyMap<string, readonly Preload[]>,
): string {
  const appSetsHeader = (name: string) => new RegExp(`^\\s*${name}\\s*:`, 'im').test(appRules)
  const rules: string[] = []

  if (!appSetsHeader('Cache-Control')) {
    rules.push(...immutable.map((path) => `${encodeURI(path)}\n  ${IMMUTABLE}\n`))
  }

  if (!appSetsHeader('Link')) {
    for (const [path, pagePreloads] of preloads) {
      const links = pagePreloads.slice(0, PRELOADS_PER_PAGE_MAX).map(({ link }) => link)
      if (links.length > 0) {
        rules.push(`${encodeURI(path)}\n  Link: ${links.join(', ')}\n`)
      }
    }
  }

  // If two rules have the same path, Cloudflare keeps only the last, so the application's rules go
  // last.
  const appRuleCount = appRules.match(/^\s*(\/|https:)/gm)?.length ?? 0
  return `${rules.slice(0, Math.max(RULES_MAX - appRuleCount, 0)).join('')}${appRules}`
}

/** Returns the URL paths of the site's files, except hidden ones. */
function listFiles(source: string, folder = '/'): string[] {
  return readdirSync(join(source, folder))
    .filter((name) => !name.startsWith('.'))
    .sort()
    .flatMap((name) =>
      statSync(join(source, folder, name)).isDirectory()
        ? listFiles(source, `${folder}${name}/`)
        : folder + name,
    )
}

/**
 * Returns a few patterns that match all hashed files and no others. The site's root gets no
 * wildcard, because that would cover every URL, even those that are not files.
 */
function coveringPatterns(hashed: readonly string[], files: readonly string[]): string[] {
  const unhashed = files.filter((file) => !hashed.includes(file))

  const patterns = hashed.map((file) => {
    const topFolder = file.slice(0, file.indexOf('/', 1) + 1)
    const neighbours = unhashed.filter((other) => other.startsWith(topFolder))
    const suffix = neighbours.length === 0 ? '' : posix.extname(file)

    const isTooWide = topFolder === '' || neighbours.some((other) => other.endsWith(suffix))
    return isTooWide ? file : `${topFolder}*${suffix}`
  })

  return [...new Set(patterns)]
}

// ---- earlier releases ---------------------------------------------------------------------------

// Keeps the hashed files of recent releases in the site, because a tab that was opened before a
// deploy still loads code, fonts and images on demand. Their names cannot clash with newer ones.

/** Lists a build's own hashed files. It is beside the built wrangler configuration. */
export const RELEASE_FILE = 'waypost-release.json'
/**
 * Cloudflare limits the number of files in a Worker. Releases do not expire with age, because we
 * cannot tell a dry run from a deploy, and so do not know when one was replaced.
 */
export const RELEASES_MAX = 20

/** Returns undefined unless the Vite plugin has built this configuration. */
export function readRelease(configPath: string): string[] | undefined {
  const text = readIfExists(dirname(configPath), RELEASE_FILE)
  return text === '' ? undefined : JSON.parse(text)
}

/**
 * Adds the files of earlier releases to a `site` that is about to be published, and archives its
 * own `files`. `archive` has one numbered folder for each release.
 */
export function addEarlierReleases(site: string, files: readonly string[], archive: string): void {
  const folderOf = (release: number) => join(archive, String(release))
  const releases = listReleases(archive)

  const newFolder = folderOf((releases.at(-1) ?? 0) + 1)
  for (const file of files) {
    cpSync(join(site, file), join(newFolder, file))
  }

  // Publishing the same files again must not push older releases out.
  const retained = releases
    .filter((release) => !isDeepStrictEqual(listFiles(folderOf(release)), files))
    .slice(-RELEASES_MAX)

  for (const release of releases) {
    if (retained.includes(release)) {
      cpSync(folderOf(release), site, { recursive: true, force: false })
    } else {
      rmSync(folderOf(release), { recursive: true })
    }
  }
}

function listReleases(archive: string): number[] {
  const names = existsSync(archive) ? readdirSync(archive) : []

  return names
    .filter((name) => /^\d+$/.test(name))
    .map(Number)
    .sort((one, other) => one - other)
}

// ---- the service worker -------------------------------------------------------------------------

/**
 * Returns the source of sw.js. `hashed` files are served from the cache. The `others`, including
 * the start page, are served from the cache only if the network fails, or if a proxy answers that
 * the server behind it is down (status 502 or above). A new version waits until all tabs of the old
 * one are closed, so that those tabs keep their files.
 */
function serviceWorkerSource(
  version: string,
  hashed: readonly string[],
  others: readonly string[],
  edgePath: string,
): string {
  return `// Made by waypost/vite. Put your own sw.js into the site to replace it.
const CACHE = 'waypost-site-${version}'
const HASHED = ${JSON.stringify(hashed)}
const OTHERS = ${JSON.stringify(others)}
const BYPASS = ${new RegExp(`^(/api|/auth|${edgePath})(/|$)`)}

addEventListener('install', (event) => event.waitUntil(fillCache()))
addEventListener('activate', (event) => event.waitUntil(deleteOldCaches()))

addEventListener('fetch', (event) => {
  const { request } = event
  const { origin, pathname } = new URL(request.url)
  if (request.method !== 'GET' || origin !== location.origin || BYPASS.test(pathname)) {
    return
  }

  if (HASHED.includes(pathname)) {
    event.respondWith(cacheFirst(request, pathname))
  } else if (OTHERS.includes(pathname)) {
    event.respondWith(networkFirst(request, pathname))
  } else if (request.mode === 'navigate') {
    event.respondWith(networkFirst(request, '/'))
  }
})

async function fillCache() {
  const cache = await caches.open(CACHE)
  await cache.addAll([...OTHERS, ...HASHED])
}

async function deleteOldCaches() {
  const names = await caches.keys()
  const oldNames = names.filter((name) => name.startsWith('waypost-site-') && name !== CACHE)
  await Promise.all(oldNames.map((name) => caches.delete(name)))
}

async function cacheFirst(request, path) {
  return (await readCache(path)) ?? fetch(request)
}

async function networkFirst(request, path) {
  // The request fails while the device is offline, which is what the cache is for.
  const response = await fetch(request).catch(() => undefined)
  if (response !== undefined && response.status < 502) {
    return response
  }

  return (await readCache(path)) ?? response ?? Response.error()
}

function readCache(path) {
  return caches.match(path, { cacheName: CACHE, ignoreVary: true })
}
`
}
