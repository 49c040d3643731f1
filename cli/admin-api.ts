// The HTTP client of the admin commands. It checks the edge's address, finds the secrets for it,
// and sends requests with the admin token.

import { existsSync } from 'node:fs'
import { createToken } from '../client/create-token.ts'
import { withRetries } from './admin-retries.ts'
import { CommandError } from './command-error.ts'
import { DEV_VARS, readDevVars } from './dev-vars.ts'

const LOOPBACK_HOSTS = ['localhost', '127.0.0.1', '[::1]']
const RESPONSE_TIMEOUT_MS = 120_000

type Query = Readonly<Record<string, string | number | boolean | undefined>>

export const isLocal = ({ hostname }: URL) => LOOPBACK_HOSTS.includes(hostname)

/**
 * Parses the address of an edge, and makes its path end with a slash. If the address is invalid,
 * the error shows `example` as a hint.
 */
export function edgeUrl(text: string | undefined, example: string): URL {
  if (text !== undefined && /^https?:/.test(text) && URL.canParse(text)) {
    return new URL(text.replace(/\/*$/, '/'))
  }

  throw new CommandError(
    'This command needs the address of an edge, as in `createClient()`.',
    `For example: ${example}`,
  )
}

/**
 * Returns a secret from the environment. If the edge runs on this machine, .dev.vars is the
 * fallback.
 */
function findSecret(edge: URL, name: string): string | undefined {
  if (process.env[name]) {
    return process.env[name]
  }

  return isLocal(edge) && existsSync(DEV_VARS) ? readDevVars('.')[name] : undefined
}

export const findAdminToken = (edge: URL) => findSecret(edge, 'ADMIN_TOKEN')

/**
 * Returns the `token` option for `createClient()`. It uses the token in WAYPOST_TOKEN, or else
 * signs tokens with TOKEN_SECRET if it is known.
 */
export function tokenOption(edge: URL, network: string): { token?(): Promise<string> } {
  const token = process.env.WAYPOST_TOKEN
  if (token) {
    return { token: async () => token }
  }

  const secret = findSecret(edge, 'TOKEN_SECRET')
  return secret ? { token: () => createToken(secret, { network }) } : {}
}

export class AdminApi {
  readonly url: URL
  readonly #token: string

  /** `usage` is an example of the command and its arguments, which error hints show. */
  constructor(edge: string | undefined, usage: string) {
    const example = `ADMIN_TOKEN=… npx waypost ${usage}`
    this.url = edgeUrl(edge, example)

    if (this.url.protocol === 'http:' && !isLocal(this.url)) {
      throw new CommandError(
        'The admin token must not be sent over an unencrypted connection.',
        'Use an address with https.',
      )
    }

    const token = findAdminToken(this.url)
    if (token === undefined) {
      throw new CommandError(
        'This command needs the admin token that the first deploy printed, or that `serve` saved in settings.env.',
        `For example: ${example}`,
      )
    }

    this.#token = token
  }

  async request<Answer>(
    method: string,
    path: string,
    query: Query,
    body?: string,
  ): Promise<Answer> {
    const url = new URL(path, this.url)
    for (const [name, value] of Object.entries(query)) {
      if (value !== undefined && value !== false) {
        url.searchParams.set(name, `${value}`)
      }
    }

    const headers = { Authorization: `Bearer ${this.#token}` }
    const send = () =>
      fetch(url, {
        method,
        headers,
        body: body ?? null,
        signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS),
      })

    return withRetries(this.url, send)
  }
}
