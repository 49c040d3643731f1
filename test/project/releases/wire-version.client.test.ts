// Deploys an edge with the next wire version while a client of the current version is using it.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

function withNextWireVersion(bundle: string): string {
  const [current, next] = [`WIRE_VERSION = ${WIRE_VERSION};`, `WIRE_VERSION = ${WIRE_VERSION + 1};`]
  expect(bundle).toContain(current)
  return bundle
    .replace(current, next)
    .replaceAll(`"waypost.${WIRE_VERSION}"`, `"waypost.${WIRE_VERSION + 1}"`)
}

it('tells an old client that the edge has become incompatible', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-wire-version-'))
  const edge = await LocalEdge.start()
  onTestFinished(async () => {
    await edge.stop()
    rmSync(directory, { recursive: true })
  })
  const waypost = await openClient(edge.url, { identity: 'ada', directory })
  const room = await waypost.room(newRoom()).ready
  const topic = await openTopic(waypost, 'news').ready
  const notes = await openPrivateDocument(waypost, 'notes').ready
  await expect.poll(() => notes.saved).toBe('edge')

  await edge.upgrade(withNextWireVersion)

  const codes = () => [room, topic, notes].map(({ error }) => error?.code)
  await expect.poll(codes).toEqual(Array(3).fill('version-mismatch'))
  expect(room.state).toBe('closed')
  expect(await codeOf(waypost.room(newRoom()).ready)).toBe('version-mismatch')
  expect(await codeOf((await openClient(edge.url)).room(newRoom()).ready)).toBe('version-mismatch')
})
