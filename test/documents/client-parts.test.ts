// Tests single parts of a document's client, in states that whole clients reach only in a race.

import { expect, it, vi } from 'vitest'
import * as Y from 'yjs'
import { MemberList } from '../../client/documents/member-list.ts'
import { decodeSyncMessage } from '../../client/documents/peer-messages.ts'
import { DocumentPresence } from '../../client/documents/presence.ts'
import { runSync } from '../../client/documents/list/catalogue.ts'
import { tryUpdates } from '../../client/documents/updates.ts'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'

const stateVector = Y.encodeStateVector(new Y.Doc())

it.each([
  { kind: 'update', version: 1, isOffline: false, stateVector },
  { kind: 'hello', version: 1, isOffline: 'no', stateVector },
  { kind: 'other', epoch: 0, roster: [], sealed: NO_BYTES },
])("rejects a peer's message whose fields do not fit its kind: $kind", (message) => {
  expect(() => decodeSyncMessage(encodeCbor([message], 'message'))).toThrow(WireError)
})

it('reports the remaining route of a peer whose other route has closed', () => {
  const presence = new DocumentPresence()
  const received = { sender: { id: 'bob', connectionId: 'tab' }, presence: {}, encoded: NO_BYTES }
  const socketAddress = 1
  presence.receive('link', received)
  presence.receive(socketAddress, received)

  presence.removeRoute(socketAddress)

  expect(presence.peers).toMatchObject([{ id: 'bob', via: 'direct' }])
})

it('notices a deep deletion even if Yjs cleans up formatting afterwards', () => {
  const source = new Y.Doc({ gc: false })
  source.getText('body').insert(0, 'a', { bold: true })

  let map = source.getMap('nested')
  for (let depth = 0; depth < 1_100; depth++) {
    map = map.set('child', new Y.Map())
  }
  source.getMap('nested').delete('child')

  const target = new Y.Doc()
  target.getText('body')

  expect(tryUpdates(target, [Y.encodeStateAsUpdate(source)])).toBe(false)
})

it('withdraws the share of each slot that a removed member had', async () => {
  const ids = [1, 2].map((byte) => new Uint8Array(32).fill(byte))
  const slots = ids.map((id) => ({ id, isAddedByAdmin: true }))
  const membership = {
    roster: { findWithSuccessors: () => slots },
    changes: { remove: () => slots.shift() },
  }
  const document = {
    runCall: (_what: string, work: () => Promise<void>) => work(),
    async changeRoster(_what: string, build: () => Promise<unknown>) {
      while ((await build()) !== undefined) {}
    },
  }
  const members = new MemberList({ self: {} } as never, membership as never, document as never)
  const withdrawShare = vi.spyOn(members.directory, 'withdrawShare').mockResolvedValue()

  await members.remove(peerIdText(ids[0] as Uint8Array))

  expect(withdrawShare.mock.calls.flat()).toEqual(ids.map((id) => peerIdText(id)))
})

it('goes on with a background download after a timeout, but not after another error', async () => {
  const failure = new WaypostError('closed', 'the document has closed')
  const errors = [new WaypostError('timeout', 'the time is up'), failure]
  const logSync = { progress: 0 }
  const document = {
    files: { progress: 0 },
    close() {},
    async until() {
      logSync.progress++
      if (errors.length > 0) {
        throw errors.shift()
      }
    },
  }
  const onFailure = vi.fn()
  const host = { report: { failure: () => onFailure } }
  const documents = { host, connect: async () => document }
  const limits = { timeoutMs: 1_000, waitsForDownload: true }

  await runSync(documents as never, {} as never, { logSync } as never, limits, async () => {})

  expect(onFailure).toHaveBeenCalledExactlyOnceWith(failure)
})
