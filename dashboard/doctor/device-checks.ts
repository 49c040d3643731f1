// The checks that the doctor runs only in a browser: WebRTC, cryptography, storage, and the page's
// permissions.

import type { Check, Examination } from '../../client/core/doctor/examination.ts'
import { type Finding, outcomes } from '../../client/core/doctor/finding.ts'
import { RELAYED } from '../../client/core/doctor/udp-checks.ts'

export const BROWSER_CHECKS: readonly Check[] = [
  checkWebRtc,
  checkCrypto,
  checkStorage,
  checkPermissions,
]

function checkWebRtc({ platform }: Examination): Finding {
  const { ok, bad } = outcomes('webrtc', 'WebRTC')

  // A browser can probe UDP only through WebRTC, so the probes exist exactly if WebRTC works.
  if (platform.udp !== undefined) {
    return ok('Supported.')
  }

  return bad(
    'Unavailable, so no connection can be direct.',
    `A browser setting, extension or policy may have disabled it. ${RELAYED}`,
  )
}

function checkCrypto({ suite }: Examination): Finding {
  const { ok, warn } = outcomes('crypto', 'Post-quantum cryptography')
  const missing = Object.entries(suite.status)
    .filter(([, backend]) => backend !== 'native')
    .map(([algorithm]) => algorithm)
  if (missing.length === 0) {
    return ok('Supported natively.')
  }

  return warn(
    `Works, using JavaScript implementations of ${missing.join(', ')}. Connecting takes a few tens of milliseconds longer.`,
    globalThis.isSecureContext
      ? 'A newer browser may support these natively.'
      : 'Browsers offer native cryptography only over HTTPS.',
  )
}

async function checkStorage(): Promise<Finding> {
  const { ok, warn } = outcomes('storage', 'Storage')
  try {
    await testIndexedDb()
  } catch {
    return warn(
      'Unavailable. Identities and mail are lost when the tab closes.',
      'This can be caused by a private window, or by a setting that blocks storage.',
    )
  }

  const isPersistent = await navigator.storage?.persisted?.().catch(() => false)
  return ok(
    isPersistent
      ? 'Available and persistent.'
      : 'Available. The browser may clear it when the device runs out of space.',
  )
}

/** Writes one value, because opening a database can succeed where writing to it fails. */
async function testIndexedDb(): Promise<void> {
  const name = 'waypost-doctor'
  const database = await new Promise<IDBDatabase>((resolve, reject) => {
    const opening = indexedDB.open(name)
    opening.onupgradeneeded = () => opening.result.createObjectStore('tried')
    opening.onerror = () => reject(opening.error)
    opening.onsuccess = () => resolve(opening.result)
  })

  try {
    await new Promise((resolve, reject) => {
      const writing = database.transaction('tried', 'readwrite')
      writing.objectStore('tried').put(1, 1)
      writing.onabort = () => reject(writing.error)
      writing.oncomplete = resolve
    })
  } finally {
    database.close()
    indexedDB.deleteDatabase(name)
  }
}

/** The requests that the content security policy has blocked since this module was loaded. */
const violations = new Set<string>()
document.addEventListener('securitypolicyviolation', ({ effectiveDirective, blockedURI }) => {
  violations.add(`${effectiveDirective} (${blockedURI.split('?')[0]})`)
})

async function checkPermissions(): Promise<Finding> {
  const { ok, warn } = outcomes('policy', 'Permissions')
  const problems: string[] = []

  if (!globalThis.isSecureContext) {
    problems.push('The page was not loaded over HTTPS, so it cannot use cryptography and storage.')
  }

  if (violations.size > 0) {
    problems.push(`The content security policy blocked: ${[...violations].join(', ')}.`)
  }

  if (!(await canStartWorker())) {
    problems.push(
      'Web Workers are blocked. Joining takes longer, and a hidden tab may lose its connection.',
    )
  }

  if (problems.length === 0) {
    return ok('The page has all the permissions that it needs.')
  }

  return warn(
    problems.join(' '),
    'These restrictions come from the page’s server or from a browser extension.',
  )
}

const WORKER_TIMEOUT_MS = 3_000

function canStartWorker(): Promise<boolean> {
  return new Promise((resolve) => {
    try {
      const url = URL.createObjectURL(new Blob(['postMessage(0)'], { type: 'text/javascript' }))
      const worker = new Worker(url)
      const finish = (works: boolean) => {
        worker.terminate()
        URL.revokeObjectURL(url)
        resolve(works)
      }

      setTimeout(finish, WORKER_TIMEOUT_MS, false)
      worker.onmessage = () => finish(true)
      worker.onerror = (event) => {
        event.preventDefault()
        finish(false)
      }
    } catch {
      resolve(false)
    }
  })
}
