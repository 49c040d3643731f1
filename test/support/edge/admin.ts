// Sends admin requests to the edge under test.

import { exports } from 'cloudflare:workers'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'

export const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'
export const ADMIN = { Authorization: `Bearer ${ADMIN_TOKEN}` }

export interface AdminAnswer {
  readonly status: number
  // Each test checks the fields that it needs.
  readonly body: {
    readonly error: {
      readonly code: string
      readonly message: string
      readonly retryAfterMs?: number
    }
    readonly entries: readonly Record<string, unknown>[]
    readonly [field: string]: unknown
  }
}

export async function asAdmin(
  method: string,
  path: string,
  body?: unknown,
  headers: object = ADMIN,
): Promise<AdminAnswer> {
  const init = {
    method,
    headers: { 'Content-Type': 'application/json', ...headers },
    ...(body === undefined ? {} : { body: typeof body === 'string' ? body : JSON.stringify(body) }),
  }

  const response = await exports.default.fetch(`https://edge.example${path}`, init as never)
  const text = await response.text()
  return { status: response.status, body: text === '' ? undefined : JSON.parse(text) }
}

export const administered = <T>(run: () => Promise<T>, settings = {}) =>
  deployedWith({ ADMIN_TOKEN, ...settings }, run)
