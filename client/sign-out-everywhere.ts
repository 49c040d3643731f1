// Ends all of a user's logins through the login handler alone. It needs no device, token or budget,
// so a thief has nothing with which to prevent it.

import { loadCode } from './core/base/lazy-code.ts'
import type { Auth } from './core/edge/login-handler.ts'

export async function signOutWithoutClient(auth: Auth): Promise<void> {
  const { endAllLogins } = await loadCode(() => import('./login.ts'))
  await endAllLogins(auth)
}
