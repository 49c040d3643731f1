// Keeps the playground's visitors apart. Each browser has one room, one document and two identities
// (the users Ada and Bob). It uses them again on every visit, so reloading the page stores nothing
// new here or at the edge.

export interface Visit {
  readonly edge: string
  readonly room: string
  /** The password of the shared notes. */
  readonly password: string
}

const LOCAL_HOSTS = ['localhost', '127.0.0.1', '[::1]']

export function loadVisit(): Visit {
  // A local edge has one visitor, so its room can have the name that the README's sample joins.
  const isLocal = LOCAL_HOSTS.includes(location.hostname)

  return {
    edge: new URL('.', location.href).href.replace(/\/$/, ''),
    room: isLocal ? 'playground' : `playground-${loadSecret('room')}`,
    password: loadSecret('password'),
  }
}

/** Returns this browser's random value of that name, which is created on the first visit. */
function loadSecret(name: string): string {
  const key = `waypost-playground-${name}`
  const random = [...crypto.getRandomValues(new Uint32Array(4))].map((word) => word.toString(36))

  const secret = localStorage.getItem(key) ?? random.join('')
  localStorage.setItem(key, secret)
  return secret
}

/**
 * Resolves once this is the only tab that runs Ada and Bob, and keeps it so until the signal is
 * aborted. Bob could not go offline if a second tab kept him connected.
 */
export function acquireStageLock(signal: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    const holdLock = () => {
      resolve()
      return new Promise((release) => signal.addEventListener('abort', release))
    }

    navigator.locks.request('waypost-playground', { signal }, holdLock).catch(reject)
  })
}
