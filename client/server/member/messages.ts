// Sends the backend's messages: as mail to a user, or to whoever is in a room.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import { CHANNEL_NAME_LENGTH_MAX } from '../../../protocol/core/channels/messages.ts'
import { MAIL_TTL_MAX_MS } from '../../../protocol/mail/limits.ts'
import { type JobInput, MisuseError } from '../../../protocol/server/jobs.ts'
import { checkChoice, checkDuration, checkOptions } from '../../core/index.ts'
import type { JobContext } from './job-context.ts'

export async function sendToUser(
  context: JobContext,
  { channel, message, userId, options }: JobInput<'sendToUser'>,
): Promise<string> {
  checkArguments({ channel, options }, ['priority', 'ttlMs'])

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

export async function sendToRoom(
  context: JobContext,
  { channel, message, room, options }: JobInput<'sendToRoom'>,
): Promise<string> {
  checkArguments({ channel, options }, ['priority'])

  return context.withSession(({ rooms }) =>
    rooms.use(room, async (joined) => {
      const { id } = await joined.channel<unknown>(channel).send(message, options)
      return id
    }),
  )
}

/**
 * The client would reject the same arguments, but we could not tell its TypeError from that of a
 * bug. The recipient has been checked by `backend.send()`.
 */
function checkArguments(
  { channel, options }: Pick<JobInput<'sendToUser'>, 'channel' | 'options'>,
  knownOptions: readonly string[],
): void {
  if (typeof channel !== 'string' || channel === '' || channel.length > CHANNEL_NAME_LENGTH_MAX) {
    throw new MisuseError(`send: the channel must have 1 to ${CHANNEL_NAME_LENGTH_MAX} characters`)
  }

  try {
    checkOptions('send', options, knownOptions)
    checkChoice('send: priority', options.priority ?? 'normal', PRIORITIES)
    checkDuration('send: ttlMs', options.ttlMs, MAIL_TTL_MAX_MS)
  } catch (error) {
    throw new MisuseError((error as Error).message)
  }
}
