// Keeps the admin token in memory, and in sessionStorage if the visitor asks for that.
// The token travels only in a header, never in a URL.

import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { Store } from '../ui/store.ts'

const STORAGE_KEY = 'waypost-admin-token'

/**
 * When it is served under a path such as /edge/, the dashboard shares its origin with a site, and
 * every script of that site can read sessionStorage.
 */
export const HAS_OWN_ORIGIN = new URL('.', location.href).pathname === '/'

export const adminToken = new Store(storedAdminToken())

/**
 * Sets or clears the token for all later requests. With `remember`, it survives a reload of this
 * tab.
 */
export function setAdminToken(token: string | undefined, { remember = false } = {}): void {
  try {
    if (token !== undefined && remember && HAS_OWN_ORIGIN) {
      sessionStorage.setItem(STORAGE_KEY, token)
    } else {
      sessionStorage.removeItem(STORAGE_KEY)
    }
  } catch {
    // The browser blocks storage, so the token stays in memory only.
  }

  adminToken.set(token)
}

export function storedAdminToken(): string | undefined {
  if (!HAS_OWN_ORIGIN) {
    return undefined
  }

  return unlessThrown(() => sessionStorage.getItem(STORAGE_KEY)) || undefined
}
