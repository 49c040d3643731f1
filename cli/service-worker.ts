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
