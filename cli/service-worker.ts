// The service worker that a deploy adds to a site, so that its start page also opens offline.

/**
 * Returns the source of sw.js. `hashed` files are served from the cache. The `others`, including
 * the start page, are served from the cache only if the network fails, or if a proxy answers that
 * the server behind it is down (status 502 or above). A new version waits until all tabs of the old
 * one are closed, so that those tabs keep their files.
 */
export function serviceWorkerSource(
  version: string,
  hashed: readonly string[],
  others: readonly string[],
): string {
  return `// Made by \`npx waypost deploy\`. Put your own sw.js into the site to replace it.
const CACHE = 'waypost-site-${version}'
const HASHED = ${JSON.stringify(hashed)}
const OTHERS = ${JSON.stringify(others)}
const BYPASS = /^\\/(api|auth|edge)(\\/|$)/

addEventListener('install', (event) => {
  event.waitUntil(caches.open(CACHE).then((cache) => cache.addAll([...OTHERS, ...HASHED])))
})

addEventListener('activate', (event) => {
  const isOld = (name) => name.startsWith('waypost-site-') && name !== CACHE
  event.waitUntil(caches.keys().then((names) => Promise.all(names.filter(isOld).map((name) => caches.delete(name)))))
})

addEventListener('fetch', (event) => {
  const { request } = event
  const { origin, pathname } = new URL(request.url)
  if (request.method !== 'GET' || origin !== location.origin || BYPASS.test(pathname)) return
  const cached = (path) => caches.match(path, { cacheName: CACHE, ignoreVary: true })
  const fetchOr = async (path) => {
    const response = await fetch(request).catch(() => undefined)
    return response?.status < 502 ? response : ((await cached(path)) ?? response)
  }
  if (HASHED.includes(pathname)) event.respondWith(cached(pathname).then((file) => file ?? fetch(request)))
  else if (OTHERS.includes(pathname)) event.respondWith(fetchOr(pathname))
  else if (request.mode === 'navigate') event.respondWith(fetchOr('/'))
})
`
}
