// Sends the backend's messages: as mail to a user, or to whoever is in a room.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { JobInput } from '../../../protocol/server/jobs.ts'
import type { JobContext } from './job-context.ts'

export function sendToUser(
  context: JobContext,
  { channel, message, userId, options }: JobInput<'sendToUser'>,
): Promise<string> {
  return context.withSession(async ({ waypost }) => {
    try {
      const mailOptions = { ...options, to: { userId }, keepForNextLogin: true }
      const { id } = await waypost.channel<unknown>(channel).send(message, mailOptions)
      return id
    } catch (error) {
      if (error instanceof WaypostError && error.code === 'timeout') {
        const hint = 'The backend keeps trying, so do not send the message again.'
        throw new WaypostError('timeout', error.message, { hint })
      }

      throw error
    }
  })
}

export function sendToRoom(
  context: JobContext,
  { channel, message, room, options }: JobInput<'sendToRoom'>,
): Promise<string> {
  return context.withSession(({ rooms }) =>
    rooms.use(room, async (joined) => {
      const { id } = await joined.channel<unknown>(channel).send(message, options)
      return id
    }),
  )
}
