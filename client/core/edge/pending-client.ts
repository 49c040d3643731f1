// What is known about a client as soon as `createClient()` has been called.

import type { ClientOptions } from '../api.ts'
import type { FirstRequest } from './login-request.ts'

export interface PendingClient {
  readonly options: ClientOptions
  /** Set in a page that has passed `auth`. */
  readonly loginRequest?: FirstRequest | undefined
}
