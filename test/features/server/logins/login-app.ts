// An application with logins, whose only route for Waypost is the login handler.

import { onTestFinished } from 'vitest'
import {
  type Backend,
  createBackend,
  type LoginAccess,
} from '../../../../client/features/server/index.ts'
import type { ReadyWaypost, Waypost } from '../../../../client/index.ts'
import type { LoginGrant, LoginRequest } from '../../../../protocol/core/access/login.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import { openClient } from '../../../support/clients/clients.ts'
import { createTestClient } from '../../../support/clients/connect.ts'
import type { NodeOptions } from '../../../support/clients/relay-client.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { deviceDirectory } from '../../../support/clients/users.ts'

export const SECRETS = {
  TOKEN_SECRET,
  IDENTITY_SECRET: 'a secret of the login tests, from which identities are derived',
}

const HANDLER_URL = 'https://app.example/api/waypost'

let browsers = 1_000

/** One browser, with its cookie and its storage. */
export class Browser {
  /** What the application finds for this browser's cookie. */
  session: LoginAccess | undefined
  isOffline = false
  readonly requests: LoginRequest[] = []
  backend: Backend
  readonly directory = deviceDirectory(++browsers)
  readonly #edge: string

  constructor(edge: string, secrets: object = SECRETS) {
    this.#edge = edge
    this.backend = createBackend(secrets, { edge })
  }

  /** Makes the handler admit this browser's user to another network. */
  moveTo(network: string): void {
    this.backend = createBackend(SECRETS, { edge: this.#edge, network })
  }

  async logIn(userId: string, access: Partial<LoginAccess> = {}): Promise<this> {
    await sleep(2) // Each login needs a millisecond of its own.
    this.session = { userId, loggedInAt: new Date(), rooms: ['acme/*'], ...access }
    return this
  }

  readonly auth = async (init: RequestInit): Promise<Response> => {
    if (this.isOffline) {
      throw new TypeError('Failed to fetch')
    }

    this.requests.push(JSON.parse(init.body as string))
    return this.backend.authorize(new Request(HANDLER_URL, init), this.session)
  }

  connect(options: NodeOptions = {}): Promise<ReadyWaypost> {
    return openClient(this.#edge, { auth: this.auth, directory: this.directory, ...options })
  }

  /** Unlike `connect`, returns at once, and lets the client keep trying. */
  createClient(options: NodeOptions = {}): Waypost {
    const ownOptions = { auth: this.auth, directory: this.directory, ...options }
    const waypost = createTestClient(this.#edge, ownOptions)
    onTestFinished(() => waypost.close())

    return waypost
  }

  /** Calls the handler as someone who has this browser's cookie, but uses no client. */
  async ask(request: LoginRequest): Promise<Partial<LoginGrant> & { status: number }> {
    const headers = { 'Content-Type': 'application/json' }
    const response = await this.auth({ method: 'POST', headers, body: JSON.stringify(request) })
    const isJson = response.headers.get('Content-Type')?.startsWith('application/json')
    const body = isJson ? ((await response.json()) as object) : {}

    return { ...body, status: response.status }
  }
}
