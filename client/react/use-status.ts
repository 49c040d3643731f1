// `useStatus`, which renders a component again when the client's status changes.

import type { Status, Waypost } from '../index.ts'
import type { HookError, Pending } from './types.ts'
import { useResolved, useSelected } from './values.ts'

/**
 * Measurements, such as round-trip times and the number of unsent messages, change without an
 * event. We read them at this interval.
 */
const STATUS_POLL_INTERVAL_MS = 1_000

function watchStatus(client: Waypost, onChange: () => void) {
  const timer = setInterval(onChange, STATUS_POLL_INTERVAL_MS)
  return [client.on('status', onChange), () => clearInterval(timer)]
}

/**
 * Returns the client's status, or the part of it that `select` returns. `error` is set if
 * `connect()` has failed.
 *
 * @example
 * const [isOnline] = useStatus(waypost, (status) => status.online)
 */
export function useStatus<Selected = Omit<Status, 'report'>>(
  waypost: Pending<Waypost>,
  select?: (status: Status) => Selected,
): [Selected | undefined, { readonly error: HookError | undefined }] {
  const [client, error] = useResolved(waypost)
  const withoutReport = ({ report: _, ...status }: Status) => status as Selected
  const read = select ?? withoutReport

  const status = useSelected(client, {
    watch: watchStatus,
    select: (source) => read(source.status()),
  })

  return [status, { error }]
}
