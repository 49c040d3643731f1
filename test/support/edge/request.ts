// Sends requests to the edge under test, and checks each response against the OpenAPI document.

import { fetchDescribed } from './openapi-response.ts'

export const ORIGIN = 'https://edge.example'

export interface Answered {
  readonly status: number
  readonly headers: Headers
  // Each test checks the fields that it needs.
  readonly body: {
    readonly error: {
      readonly code: string
      readonly message: string
      readonly retryAfterMs?: number
    }
    readonly messages: readonly {
      id: string
      priority: string
      storedAtMs: number
      envelope: string
    }[]
    readonly stored: readonly { id: string; known: boolean; expiresAt: number }[]
    readonly [field: string]: unknown
  }
}

export async function fetchEdge(path: string, init: RequestInit = {}): Promise<Answered> {
  const response = await fetchDescribed(`${ORIGIN}${path}`, init)
  const text = await response.text()
  return {
    status: response.status,
    headers: response.headers,
    body: text === '' ? undefined : JSON.parse(text),
  }
}
