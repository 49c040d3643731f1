// Keeps the admin token in memory, and in sessionStorage if the visitor asks for that.
// The token travels only in a header, never in a URL.

const KEPT_AS = 'waypost-admin-token'

/** Below a path such as /edge/, the dashboard shares its origin with a site, and every script of that site can read sessionStorage. */
export const HAS_OWN_ORIGIN = new URL('.', location.href).pathname === '/'

let current: string | undefined = kept()
const listeners: (() => void)[] = []

export const adminToken = {
  get value(): string | undefined {
    return current
  },

  get isKept(): boolean {
    return kept() !== undefined
  },

  /** All later requests send this token. With `keep`, it survives a reload of this tab. */
  use(token: string, keep: boolean): void {
    current = token
    forgetKept()
    if (keep && HAS_OWN_ORIGIN) keepInTab(token)
    for (const listener of listeners) listener()
  },

  forget(): void {
    current = undefined
    forgetKept()
    for (const listener of listeners) listener()
  },

  listen(changed: () => void): void {
    listeners.push(changed)
  },
}

// A browser that forbids storage throws. The token then stays in memory only.

function kept(): string | undefined {
  try {
    return (HAS_OWN_ORIGIN && sessionStorage.getItem(KEPT_AS)) || undefined
  } catch {
    return undefined
  }
}

function keepInTab(token: string): void {
  try {
    sessionStorage.setItem(KEPT_AS, token)
  } catch {}
}

function forgetKept(): void {
  try {
    sessionStorage.removeItem(KEPT_AS)
  } catch {}
}
