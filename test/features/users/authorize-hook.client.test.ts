// Tests enrolment on a real edge whose `authorize` hook identifies users.

import { expect, it } from 'vitest'
import { findUser } from '../../../client/features/users/api.ts'
import { openClient } from '../../support/clients/clients.ts'
import { closeCodeOf, deviceDirectory, newUser } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('enrols in the background, and closes a conflicting device, if an `authorize` hook knows the user without a token', async () => {
  const hooked = await LocalEdge.start({ entry: 'test/core/access/hook-worker.edge.ts' })
  try {
    const userId = newUser('ada')
    await fetch(`${hooked.url}/users/anonymous`, {
      method: 'PUT',
      body: JSON.stringify({ userId }),
    })
    const on = (device: number) =>
      openClient(`${hooked.url}/edge`, { identity: userId, directory: deviceDirectory(device) })
    const ada = await on(1)
    await expect.poll(() => ada.userId).toBe(userId)
    expect((await findUser(ada, userId)).id).toBe(ada.id)
    expect(await closeCodeOf(await on(2))).toBe('identity-conflict')
  } finally {
    await hooked.stop()
  }
})
