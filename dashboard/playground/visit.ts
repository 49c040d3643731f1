// What keeps visitors apart. Each browser has one room, one document and two identities, and uses
// them again on every visit, so reloading the page stores nothing new here or at the edge.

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

function loadSecret(name: string): string {
  const key = `waypost-playground-${name}`
  const random = [...crypto.getRandomValues(new Uint32Array(4))].map((word) => word.toString(36))

  const secret = localStorage.getItem(key) ?? random.join('')
  localStorage.setItem(key, secret)
  return secret
}

/**
 * Makes this the only tab that runs the playground, until another one calls this function. Bob
 * could not go offline if a second tab kept him connected.
 */
export function takeOverFromOtherTabs(signal: AbortSignal, onTakenOver: () => void): void {
  const tabs = new BroadcastChannel('waypost-playground')
  tabs.postMessage('taking over')
  tabs.onmessage = onTakenOver
  signal.addEventListener('abort', () => tabs.close())
}
