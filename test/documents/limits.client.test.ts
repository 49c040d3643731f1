// Large edits and new documents at an open edge that limits the local address.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { openDocument } from '../../client/documents/index.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../../protocol/core/wire/frame-registry.ts'
import { documentId } from '../../protocol/documents/crypto/document-keys.ts'
import { ACCESS_KEY_PREFIX, documentFrame } from '../../protocol/documents/frames.ts'
import { ENTRY_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { passFor } from '../support/passes.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { RATE_LOCAL: 'on', RATE_CONNECTIONS: 0 } })
})
afterAll(() => edge.stop())

async function open() {
  const waypost = await openClient(edge.url)
  onTestFinished(() => waypost.close())
  return openDocument(waypost, 'large', { password: 'correct horse' })
}

/** Appends an entry, then sends a frame that the log refuses as `unexpected`. Resolves to the close reason. */
async function write(number: number): Promise<string> {
  const key = new Uint8Array(32).fill(number)
  const id = await documentId(nativeHash(crypto.subtle as unknown as Subtle), key)
  const offered = [
    SUBPROTOCOL,
    PASS_SUBPROTOCOL_PREFIX + (await passFor(key)),
    ACCESS_KEY_PREFIX + toBase64url(key),
  ]
  const socket = new WebSocket(`ws://127.0.0.1:${edge.port}/v1/documents/${id}`, offered)
  socket.onopen = () => {
    socket.send(documentFrame('append', 0, key))
    socket.send(documentFrame('left'))
  }
  return new Promise((resolve) => socket.addEventListener('close', ({ reason }) => resolve(reason)))
}

it('document: saves an edit that is larger than an entry, and later edits', async () => {
  const ada = await open()
  ada.doc.getText().insert(0, 'x'.repeat(ENTRY_BYTES_MAX))
  ada.doc.getText().insert(0, 'y')
  await expect.poll(() => ada.problem ?? ada.saved, { timeout: 40_000 }).toBe('edge')
  await ada.close()
  const bob = await open()
  await expect.poll(() => bob.doc.getText().length).toBe(ENTRY_BYTES_MAX + 1)
})

it('open edge: limits the new documents of an address, and opens stored ones', async () => {
  expect(await write(0)).toBe('unexpected')
  const reasons = await Promise.all(Array.from({ length: 110 }, (_, i) => write(i + 1)))
  expect(reasons.filter((reason) => reason === 'unexpected').length).toBeGreaterThan(95)
  expect(reasons).toContainEqual(expect.stringMatching(/^rate-limited/))
  expect(await write(0)).toBe('unexpected')
})
