// `useStatus`, which renders a component again when the client's status changes.

import type { Status, Waypost } from '../index.ts'
import { useClient } from './provider.ts'
import { useSelected } from './values.ts'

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
 * Returns the client's status, or the part of it that `select` returns.
 *
 * @example
 * const isOnline = useStatus((status) => status.online)
 */
export function useStatus<Selected = Omit<Status, 'report'>>(
  select?: (status: Status) => Selected,
): Selected {
  const withoutReport = ({ report: _, ...status }: Status) => status as Selected
  const read = select ?? withoutReport

  return useSelected(useClient('useStatus'), {
    watch: watchStatus,
    select: (source) => read(source.status()),
  }) as Selected
}
