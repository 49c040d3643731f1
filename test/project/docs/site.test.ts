// Tests the cache rules and the service worker that the build adds to a site.

import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { runInNewContext } from 'node:vm'
import { expect, it, onTestFinished } from 'vitest'
import { prepareSite } from '../../../cli/worker/site.ts'

/** Returns the prepared files in the site's top folder. */
function prepared(files: Readonly<Record<string, string>>, options = {}): Record<string, string> {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-site-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))

  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, 'dist', name)), { recursive: true })
    writeFileSync(join(folder, 'dist', name), text)
  }

  const hashed = Object.keys(files).flatMap((name) => (name.includes('B4x_9Qz1') ? `/${name}` : []))
  prepareSite(join(folder, 'dist'), '/edge', hashed, options)
  const top = readdirSync(join(folder, 'dist'), { withFileTypes: true }).filter((entry) =>
    entry.isFile(),
  )

  return Object.fromEntries(
    top.map(({ name }) => [name, readFileSync(join(folder, 'dist', name), 'utf8')]),
  )
}

it.each([
  [['assets/a-B4x_9Qz1.js', 'assets/css/a-B4x_9Qz1.css', 'logo.svg'], ['/assets/*']],
  [['assets/a-B4x_9Qz1.js', 'assets/b-B4x_9Qz1.js', 'assets/logo.svg'], ['/assets/*.js']],
  [['assets/a-B4x_9Qz1.js', 'assets/vendor/plain.js'], ['/assets/a-B4x_9Qz1.js']],
  [['a-B4x_9Qz1.js'], ['/a-B4x_9Qz1.js']],
])('given the files %j, caches %j for a year', (files, patterns) => {
  const { _headers: headers } = prepared(Object.fromEntries(files.map((file) => [file, ''])))
  expect(headers?.match(/^\/.*/gm)).toEqual(patterns)
})

it('does not let the fallback page be cached in the place of a missing script', () => {
  const { _headers: headers } = prepared({ 'assets/a-B4x_9Qz1.js': '' }, { hasFallbackPage: true })
  expect(headers).toMatch(/^\/assets\/a-B4x_9Qz1\.js\n.*immutable\n$/)
})

it("adds preload hints for each page's own styles and scripts", () => {
  const { _headers: headers } = prepared({
    'docs/index.html':
      '<link rel="stylesheet" href="../a.css"><script src="https://other.example/a.js"></script>',
    'about.html': '<link rel="icon" href="a.css"><script type=module src=/a.js></script>',
    'a.css': '',
    'a.js': '',
  })

  expect(headers).toBe(
    '/about\n  Link: </a.js>; rel=preload; as=script; crossorigin\n/docs/\n  Link: </a.css>; rel=preload; as=style\n',
  )
})

it("keeps the application's sw.js and cache rules, and does not publish local secrets", () => {
  const own = { 'index.html': '', 'sw.js': 'own', _headers: '/*\n  Cache-Control: no-cache\n' }
  expect(prepared({ ...own, 'assets/index-B4x_9Qz1.js': '' })).toEqual({
    ...own,
    '.assetsignore': '.*\n!.well-known\n',
  })
})

it.each([
  ['wasm', 4, true],
  ['js', 4, true],
  ['wasm', 9, false],
  ['png', 4, false],
])('decides whether sw.js stores a .%s file of %i MB: %s', (extension, megabytes, isStored) => {
  const file = `assets/a-B4x_9Qz1.${extension}`
  const site = prepared({ 'index.html': '', [file]: 'x'.repeat(megabytes * 2 ** 20) })
  expect(site['sw.js']?.includes(file)).toBe(isStored)
})

it('changes sw.js when a script without a content hash changes', () => {
  const workerWith = (script: string) =>
    prepared({ 'index.html': '<script src="a.js"></script>', 'a.js': script })['sw.js']
  expect(workerWith('1')).toContain('["/","/a.js"]')
  expect(workerWith('1')).not.toBe(workerWith('2'))
})

it.each([
  [200, 'network'],
  [404, 'network'],
  [500, 'network'],
  [502, 'cache'],
  [503, 'cache'],
  [504, 'cache'],
  ['no answer', 'cache'],
])('if the server gives %s, sw.js serves pages and scripts from the %s', async (status, source) => {
  const origin = 'https://app.example'
  const listeners: Record<string, (event: object) => void> = {}
  runInNewContext(
    prepared({ 'index.html': '<script src="a.js"></script>', 'a.js': '' })['sw.js'] ?? '',
    {
      URL,
      location: { origin },
      addEventListener: (name: string, listener: () => void) =>
        Object.assign(listeners, { [name]: listener }),
      caches: { match: async () => new Response('cache') },
      fetch: async () =>
        typeof status === 'number'
          ? new Response('network', { status })
          : Promise.reject(new TypeError(status)),
    },
  )

  for (const path of ['/', '/rooms/7', '/a.js']) {
    const request = {
      method: 'GET',
      url: origin + path,
      mode: path === '/a.js' ? 'no-cors' : 'navigate',
    }

    const response = await new Promise<Response>((respondWith) =>
      listeners.fetch?.({ request, respondWith }),
    )
    expect(await response.text()).toBe(source)
  }
})
