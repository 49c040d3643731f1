// Tests how documents recover when the token endpoint fails or refuses a request, and that calls
// respect their timeouts.

import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { listDocuments, openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { getFeatureHost } from '../../../../client/host/feature-registry.ts'
import { getClient } from '../../../../client/runtime/client.ts'
import { DOCUMENT_RETRY_MS } from '../../../../protocol/features/documents/limits.ts'
import { codeOf, openClient } from '../../../support/clients/clients.ts'
import { TOKEN_SECRET, TokenEndpoint, withAccess } from '../../../support/clients/tokens.ts'
import { failImportsOf } from '../../../support/failing-import.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { synced } from '../helpers.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

it('a document starts syncing once a token endpoint that failed at first has recovered', async () => {
  const endpoint = new TokenEndpoint(502)
  const waypost = await openClient(edge.url, { token: endpoint.token })
  const document = openPrivateDocument(waypost, 'notes')
  document.on('state', () => {})
  await expect.poll(() => endpoint.requests).toBeGreaterThan(1)
  expect(document.state).toBe('loading')
  expect(document.error?.message).toContain('token() failed: status 502')
  await expect(document.members.invite('read', { timeoutMs: 50 })).rejects.toMatchObject({
    code: 'timeout',
    message: expect.stringContaining('token() failed: status 502'),
  })
  endpoint.status = 200
  await synced(document)
})

it('a document reports a refusal from token() once, and only retries when it is reopened', async () => {
  const endpoint = new TokenEndpoint(403)
  const waypost = await openClient(edge.url, { token: endpoint.token })
  const document = openPrivateDocument(waypost, 'notes')
  expect(await codeOf(document.ready)).toBe('not-allowed')
  expect(document.error).toMatchObject({
    code: 'not-allowed',
    message: expect.stringContaining('403'),
  })
  await expect(document.members.invite('read')).rejects.toBe(document.error)
  expect(endpoint.requests).toBe(1)

  // A document has a token of its own, so the client's other requests ask once more.
  const turn = () =>
    codeOf(getFeatureHost(waypost, 'test').edge.fetch('v1/turn', { withPass: true }))
  expect([await turn(), await turn(), endpoint.requests]).toEqual(['not-allowed', 'not-allowed', 2])
  await document.close()
  endpoint.status = 200
  await synced(await openPrivateDocument(waypost, 'notes').ready)
})

it('a document reports why the edge refused it, and does not retry', async () => {
  const timers = vi.spyOn(globalThis, 'setTimeout')
  onTestFinished(() => timers.mockRestore())
  const waypost = await openClient(edge.url, withAccess({ rights: ['mail'] }))
  timers.mockClear()
  const document = openPrivateDocument(waypost, 'notes')
  expect(await codeOf(document.ready)).toBe('not-allowed')
  expect(document.error?.message).toContain("right 'join'")
  expect(
    timers.mock.calls.filter(([, ms = 0]) => Math.abs(ms - DOCUMENT_RETRY_MS) < 1_000),
  ).toEqual([])
})

it('a document retries importing its code after a failed load', async () => {
  const restoreImports = failImportsOf('client/features/documents/open-replica.ts')
  const document = openPrivateDocument(await openClient(edge.url, withAccess({})), 'notes')
  document.on('state', () => {})
  await expect.poll(() => document.error?.message).toContain('a part of the client did not load')
  restoreImports()
  await synced(document)
})

it('openPrivateDocument and listDocuments honour timeoutMs and signal while storage hangs', async () => {
  const waypost = await openClient(edge.url, withAccess({}))
  getFeatureHost(waypost, 'test') // Creates the storage.
  vi.spyOn(getClient(waypost).parts.storage!, 'list').mockReturnValue(new Promise(() => {}))
  const calls = [{ timeoutMs: 50 }, { signal: AbortSignal.timeout(50) }].flatMap((limits) => [
    codeOf(openPrivateDocument(waypost, 'notes', limits).ready),
    codeOf(listDocuments(waypost, limits)),
  ])
  expect(await Promise.all(calls)).toEqual(['timeout', 'timeout', 'aborted', 'aborted'])
})
