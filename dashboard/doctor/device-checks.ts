// The doctor's checks of the browser: WebRTC, cryptography, storage, and the page's permissions.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { Finding } from './finding.ts'

export function webrtcFinding(): Finding {
  const [id, title] = ['webrtc', 'WebRTC'] as const
  const advice =
    'A setting, an extension or a policy turns it off. Until it is on, messages go through the relay.'
  if (typeof RTCPeerConnection !== 'function')
    return {
      id,
      title,
      state: 'bad',
      what: 'This browser does not support it, so no connection can be direct.',
      advice,
    }
  try {
    new RTCPeerConnection().close()
    return { id, title, state: 'ok', what: 'Is there.' }
  } catch {
    const what = 'The browser refuses to open a connection, so no connection can be direct.'
    return { id, title, state: 'bad', what, advice }
  }
}

export function cryptoFinding(status: Suite['status']): Finding {
  const [id, title] = ['crypto', 'Post-quantum cryptography'] as const
  const own = Object.entries(status).filter(([, backend]) => backend !== 'native')
  if (own.length === 0) return { id, title, state: 'ok', what: 'The browser supports all of it.' }
  const names = own.map(([name]) => name).join(', ')
  const what = `Works. The browser does not support ${names}, so the page uses JavaScript for it. Connecting takes some tens of milliseconds longer.`
  const advice = globalThis.isSecureContext
    ? 'A newer browser may support it.'
    : 'Browsers offer cryptography only to https pages.'
  return { id, title, state: 'warn', what, advice }
}

export async function storageFinding(): Promise<Finding> {
  const [id, title] = ['storage', 'Storage'] as const
  try {
    await writeAndForget()
  } catch {
    return {
      id,
      title,
      state: 'warn',
      what: 'The browser stores nothing for this page. Identities and mail are lost when the tab closes.',
      advice: 'The reason may be a private window, or a setting that forbids storage.',
    }
  }
  const kept = await navigator.storage?.persisted?.().catch(() => false)
  const what = kept
    ? 'Works, and the browser does not clear it.'
    : 'Works. The browser may clear it when the device runs out of space.'
  return { id, title, state: 'ok', what }
}

function writeAndForget(): Promise<void> {
  const name = 'waypost-doctor'
  return new Promise((resolve, reject) => {
    const opening = indexedDB.open(name)
    opening.onupgradeneeded = () => opening.result.createObjectStore('tried')
    opening.onerror = () => reject(opening.error)
    opening.onsuccess = () => {
      const writing = opening.result.transaction('tried', 'readwrite')
      writing.objectStore('tried').put(1, 1)
      writing.onabort = () => reject(writing.error)
      writing.oncomplete = () => {
        opening.result.close()
        indexedDB.deleteDatabase(name)
        resolve()
      }
    }
  })
}

/** Counts requests that the page's policy or the browser refused since this was made. */
export class Refusals {
  readonly #seen = new Set<string>()

  constructor() {
    document.addEventListener('securitypolicyviolation', ({ effectiveDirective, blockedURI }) => {
      this.#seen.add(`${effectiveDirective} (${blockedURI.split('?')[0]})`)
    })
  }

  async finding(): Promise<Finding> {
    const [id, title] = ['policy', 'Policies'] as const
    const hints: string[] = []
    if (!globalThis.isSecureContext)
      hints.push('The page was not loaded over https, so it cannot use cryptography and storage.')
    if (this.#seen.size > 0) hints.push(`The page’s content policy refused: ${[...this.#seen].join(', ')}.`)
    if (!(await workersWork()))
      hints.push('Web Workers do not start. Joining takes longer, and a hidden tab may lose its connection.')
    if (hints.length === 0)
      return { id, title, state: 'ok', what: 'The page has all permissions that it needs.' }
    return {
      id,
      title,
      state: 'warn',
      what: hints.join(' '),
      advice: 'The page’s server or an extension sets this.',
    }
  }
}

const WORKER_MS = 3_000

function workersWork(): Promise<boolean> {
  return new Promise((resolve) => {
    try {
      const url = URL.createObjectURL(new Blob(['postMessage(0)'], { type: 'text/javascript' }))
      const worker = new Worker(url)
      const end = (works: boolean) => {
        worker.terminate()
        URL.revokeObjectURL(url)
        resolve(works)
      }
      setTimeout(end, WORKER_MS, false)
      worker.onmessage = () => end(true)
      worker.onerror = (event) => {
        event.preventDefault()
        end(false)
      }
    } catch {
      resolve(false)
    }
  })
}
