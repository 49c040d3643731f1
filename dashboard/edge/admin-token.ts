// Keeps the admin token in memory, and in sessionStorage if the visitor asks for that.
// The token travels only in a header, never in a URL.

const KEPT_AS = 'waypost-admin-token'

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
    if (keep) keepInTab(token)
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
    return sessionStorage.getItem(KEPT_AS) ?? undefined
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
