// Tests single parts of a document's client, in states that whole clients reach only in a race.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { CheckpointWriter } from '../../client/documents/checkpoint-writer.ts'
import { decodeSyncMessage } from '../../client/documents/peer-messages.ts'
import { DocumentPresence } from '../../client/documents/presence.ts'
import { ServerWriter } from '../../client/documents/server-writer.ts'
import { tryUpdates } from '../../client/documents/updates.ts'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'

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

it("gives the server a request for a checkpoint once, and only for the log's current one", () => {
  const options = { storedCopy: { checkpointSeq: 5 }, time: { nowMs: () => 0 } }
  const checkpointWriter = new CheckpointWriter(options as never)
  const writer = new ServerWriter({ checkpointWriter } as never)

  writer.keepCheckpointRequest(5)
  expect(writer.takeCheckpointRequest()).toBe(5)
  expect(writer.takeCheckpointRequest()).toBeUndefined()

  writer.keepCheckpointRequest(2)
  expect(writer.takeCheckpointRequest()).toBeUndefined()
})
