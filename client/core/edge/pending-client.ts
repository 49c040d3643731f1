// What is known about a client as soon as `connect()` has been called.

import type { ConnectOptions } from '../api.ts'
import type { FirstRequest } from './login-request.ts'

export interface PendingClient {
  readonly options: ConnectOptions
  /** Set in a page that has passed `auth`. */
  loginRequest?: FirstRequest | undefined
  /** Work that the user is waiting for. Deriving the identity's keys would delay it. */
  urgentWork?: Promise<unknown>
}

/** Keyed by the result of `connect()`. */
export const pendingClients = /* @__PURE__ */ new WeakMap<object, PendingClient>()
