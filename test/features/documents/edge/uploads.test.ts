// Uploads in progress are global to the isolate, which outlives the Durable Objects in it.

import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import {
  addUploadPart,
  type LogClient,
} from '../../../../durable-objects/features/documents/log-client.ts'

setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc')

function abandonUpload(): WeakRef<LogClient> {
  const client = { record: { address: 1, id: new Uint8Array(32) } } as LogClient
  expect(addUploadPart(client, 0, Uint8Array.of(1))).toBe('ok')

  return new WeakRef(client)
}

it('releases the client of an object that is evicted in the middle of an upload', async () => {
  const client = abandonUpload()

  await setImmediate() // A new WeakRef holds its target until the current task ends.
  collectGarbage()

  expect(client.deref()).toBeUndefined()
})
