// Keeps the playground's visitors apart. Each browser has one room with its document, and two
// identities (the users Ada and Bob). It uses them again on every visit, so reloading the page
// stores nothing new here or at the edge.

export interface Visit {
  readonly edge: string
  readonly room: string
  /** The room's password, from which its document gets its key. */
  readonly password: string
}

const LOCAL_HOSTS = ['localhost', '127.0.0.1', '[::1]']

export function loadVisit(): Visit {
  // A local edge has one visitor, so the README's sample can know its room's name and password.
  const isLocal = LOCAL_HOSTS.includes(location.hostname)

  return {
    edge: new URL('.', location.href).href.replace(/\/$/, ''),
    room: isLocal ? 'playground' : `playground-${loadSecret('room')}`,
    password: isLocal ? 'playground' : loadSecret('password'),
  }
}

/** Returns this browser's random value of that name, which is created on the first visit. */
function loadSecret(name: string): string {
  const key = `waypost-playground-${name}`
  const secret = localStorage.getItem(key) ?? crypto.randomUUID()

  try {
    localStorage.setItem(key, secret)
  } catch {
    // The storage is full, so the next visit starts afresh.
  }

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
