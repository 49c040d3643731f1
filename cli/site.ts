// Prepares a built site for Cloudflare: a copy of its folder with cache rules, preload links, and
// a service worker.
//
// A *hashed* file has a hash of its content in its name, so it never changes. Files are named by
// their URL paths, such as `/index.html`.

import { createHash } from 'node:crypto'
import { cpSync, existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { serviceWorkerSource } from './service-worker.ts'
import { hashedFiles, hashedFolders, listFiles } from './site-files.ts'

const IMMUTABLE = 'Cache-Control: public, max-age=31536000, immutable'
/** Cloudflare allows 100 rules in `_headers`. We leave half of them to the application. */
const RULES_MAX = 50
/** A page's preload links share one line, which Cloudflare limits to 2,000 characters. */
const PRELOADS_PER_PAGE_MAX = 10
/**
 * Larger files are not precached for offline use, because every visitor would have to download
 * them.
 */
const OFFLINE_FILE_BYTES_MAX = 2 * 1024 * 1024
/** Code has a higher limit, because the page may not start without it. */
const OFFLINE_CODE_BYTES_MAX = 8 * 1024 * 1024

/** Copies the site from `source` to `target` and adds the generated files there. */
export function prepareSite(source: string, target: string): void {
  rmSync(target, { recursive: true, force: true })

  const files = listFiles(source)
  for (const file of files) {
    cpSync(join(source, file), join(target, file), { dereference: true })
  }

  writeHeaders(target, files)

  if (files.includes('/index.html') && !files.includes('/sw.js')) {
    writeServiceWorker(target, files)
  }
}

function readIfExists(site: string, file: string): string {
  const path = join(site, file)
  return existsSync(path) ? readFileSync(path, 'utf8') : ''
}

/** Writes Cloudflare's `_headers` file: a year of caching for hashed files, and preload links. */
function writeHeaders(site: string, files: readonly string[]): void {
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
  writeFileSync(join(site, '_headers'), headersFile(appRules, hashedFolders(files), preloads))
}

/** Writes sw.js with a version that changes whenever one of its cached files does. */
function writeServiceWorker(site: string, files: readonly string[]): void {
  const hashed = hashedFiles(files)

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

  writeFileSync(join(site, 'sw.js'), serviceWorkerSource(version, hashedUrls, unhashedUrls))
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
  folders: readonly string[],
  preloads: ReadonlyMap<string, readonly Preload[]>,
): string {
  const appSetsHeader = (name: string) => new RegExp(`^\\s*${name}\\s*:`, 'im').test(appRules)
  const rules: string[] = []

  if (!appSetsHeader('Cache-Control')) {
    rules.push(...folders.map((folder) => `${encodeURI(folder)}*\n  ${IMMUTABLE}\n`))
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
  return `${rules.slice(0, RULES_MAX).join('')}${appRules}`
}
