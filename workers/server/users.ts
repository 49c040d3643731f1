// The routes with which the backend's object enrols users who have never logged in.
//
// The *backend* acts for the application's server. It publishes these users' keys in the user
// directory, so that others can write to them and share with them before their first login.

import { USERS_PER_JOB_MAX } from '../../protocol/server/jobs.ts'
import { KEYS_LENGTH } from '../../protocol/users/published-keys.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import * as s from '../core/schema.ts'
import { getBody } from '../core/routing/validation.ts'
import { enrolWithoutDevice, isEnrolled, isErased } from '../users/index.ts'

const query = { network: s.networkName }
const userId = s.text({ maxLength: 512 })
const Users = s.object({ userIds: s.list(userId, { maxItems: USERS_PER_JOB_MAX }) })
const NewUser = s.object({ userId, id: s.checkedPeerId, keys: s.text({ maxLength: KEYS_LENGTH }) })

export const userRoutes: Routes = {
  'POST /v1/server/users/unknown': {
    summary: 'Find out which of these users are not in the directory',
    access: 'server',
    query,
    body: s.json('The users', Users),
    bytesMax: USERS_PER_JOB_MAX * 1_024,
    responses: { 200: s.json('The ids of the unknown users', s.list(userId)) },
    handler: listUnknown,
  },
  'POST /v1/server/users': {
    summary: 'Enrol a user who has no device yet, unless the user is known already',
    access: 'server',
    query,
    body: s.json("The user's identity, and its signed public keys", NewUser),
    bytesMax: 2 * KEYS_LENGTH,
    responses: {
      200: s.json('The user is in the directory, unless erased', s.object({ isErased: s.flag })),
    },
    async handler(c) {
      // Only a new login brings an erased user back, and not a message that is addressed to them.
      const user = getBody(c, NewUser)
      if (await isErased(c, user.userId)) {
        return c.json({ isErased: true })
      }

      await enrolWithoutDevice(c, user)
      return c.json({ isErased: false })
    },
  },
}

async function listUnknown(c: EdgeContext): Promise<Response> {
  const { userIds } = getBody(c, Users)
  const areEnrolled = await Promise.all(userIds.map((id) => isEnrolled(c, id)))
  return c.json(userIds.filter((_, index) => !areEnrolled[index]))
}
