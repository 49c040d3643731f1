// Sends the backend's messages: as mail to a user, or to whoever is in a room.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { JobInput } from '../../../protocol/server/jobs.ts'
import type { MemberAccess } from './member-access.ts'
import { addUsers } from './users.ts'

export async function sendToUser(
  member: MemberAccess,
  { channel, message, userId, options }: JobInput<'sendToUser'>,
): Promise<string> {
  const send = () =>
    member.withSession(async ({ waypost }) => {
      const limits = { ...options, to: { userId }, keepForNextLogin: true }
      const { id } = await waypost.channel(channel).send(message, limits)
      return id
    })

  return send()
    .catch(async (error: unknown) => {
      if (!hasCode(error, 'user-unknown')) {
        throw error
      }
      await addUsers(member, { userIds: [userId] })
      return send()
    })
    .catch((error: unknown) => {
      if (!hasCode(error, 'timeout')) {
        throw error
      }
      const hint = 'The backend has stored the message and keeps trying, so do not send it again.'
      throw new WaypostError('timeout', error.message, { hint })
    })
}

export function sendToRoom(
  member: MemberAccess,
  { channel, message, room, options }: JobInput<'sendToRoom'>,
): Promise<string> {
  return member.withSession(({ rooms }) =>
    rooms.use(room, async (joined) => {
      const { id } = await joined.channel(channel).send(message, options)
      return id
    }),
  )
}

function hasCode(error: unknown, code: WaypostError['code']): error is WaypostError {
  return error instanceof WaypostError && error.code === code
}
