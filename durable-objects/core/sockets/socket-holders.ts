// Calls the objects in which somebody may have sockets, to bring them a revocation or a ban.

import type { ObjectAddress, SocketHolder } from '../../../protocol/core/access/revocation.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { Remote } from '../../../protocol/core/edge/service-object.ts'
import { logFailure } from '../log-failure.ts'
import { retryOnce } from '../object-calls.ts'

/** This is shorter than the time for which the Worker normally waits for our caller. */
const CALL_TIMEOUT_MS = 8_000

/**
 * A ban is announced to the objects of these bindings, because they may sleep while their peers
 * talk directly. Elsewhere, it takes effect at a later message.
 */
export const BINDINGS_FOR_BANS: readonly string[] = ['ROOMS', 'DOCUMENT_LOGS']

export type HolderCall = (holder: Remote<SocketHolder>) => Promise<boolean>

type Bindings = Readonly<Record<string, { getByName(name: string): Remote<SocketHolder> }>>

/** Resolves to the object's answer. It is `gone` if its feature has been switched off since. */
export async function callHolder(
  env: object,
  { binding, name }: ObjectAddress,
  call: HolderCall,
  timeoutMs = CALL_TIMEOUT_MS,
): Promise<boolean | 'gone' | 'unreachable'> {
  const namespace = (env as Bindings)[binding]
  if (namespace === undefined) {
    return 'gone'
  }

  try {
    const calling = retryOnce(() => call(namespace.getByName(name)))
    return await withDeadline(calling, timeoutMs, () => 'unreachable' as const)
  } catch (error) {
    logFailure(`could not reach the sockets in ${binding}`, error)
    return 'unreachable'
  }
}

/** Makes rooms and documents apply the current bans. Resolves to the number that have failed to. */
export async function refreshBansIn(
  env: object,
  objects: readonly ObjectAddress[],
): Promise<number> {
  const recipients = objects.filter(({ binding }) => BINDINGS_FOR_BANS.includes(binding))
  const answers = await Promise.all(
    recipients.map((object) => callHolder(env, object, (holder) => holder.refreshBans())),
  )

  return answers.filter((answer) => answer === false || answer === 'unreachable').length
}
