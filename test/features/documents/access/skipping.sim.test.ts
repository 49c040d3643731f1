// Tests what the edge allows a socket that skips the log, even if its client has been modified.

import { expect, it } from 'vitest'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { checkpointBody } from '../../../../protocol/features/documents/entry.ts'
import { HostileClient } from '../hostile-client.ts'
import { startScene, type } from '../scene.ts'

/** Bob has written to Ada's document, and Eve is another admin. */
async function skipAsAdmin() {
  const { scene, log } = await startScene()
  const eve = await HostileClient.admit(scene, 'eve', 'admin')
  await type(await scene.admit('bob', 'write'), ['kept'])
  await eve.catchUp({ skipsLog: true })

  return { log, eve }
}

it.for([
  ['as a new entry', 99],
  ['as an old one', 0],
] as const)('refuses its removal of a member, %s', async ([, firstUnreadSeq]) => {
  const { eve } = await skipAsAdmin()
  const removal = await eve.remove([eve.acl.members.at(-1)!])

  expect(await eve.append(removal, firstUnreadSeq)).toBe('not-allowed')
})

it('takes that removal once the socket has read the log', async () => {
  const { eve } = await skipAsAdmin()
  await eve.catchUp()

  expect(await eve.append(await eve.remove([eve.acl.members.at(-1)!]), 99)).toBe('ok')
})

it('refuses its checkpoint, which would replace entries that it has not seen', async () => {
  const { log, eve } = await skipAsAdmin()
  const name = { hash: await eve.suite.hash.sha256(NO_BYTES), length: 0 }
  const checkpoint = await eve.sign('checkpoint', checkpointBody(name, log.head))

  expect(await eve.append(checkpoint)).toBe('not-allowed')
})
