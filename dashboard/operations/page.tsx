// The Operations page: alerts, goals and metrics for the whole deployment, over an hour, a day, a
// month or a year.

import { isUnauthorized } from '../edge/request.ts'
import { usePolling, useResource } from '../edge/resource.ts'
import { clock } from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'
import { type PageProps, pageAddress } from '../router.ts'
import { Problem } from '../ui/form.tsx'
import { DeploymentHistoryPanel } from './history-panel.tsx'
import { CausePanel, LinkPanel, RegionPanel } from './table-panels.tsx'
import { AlertPanel, GoalPanel } from './verdict-panels.tsx'

const RANGES = ['hour', 'day', 'month', 'year']
/**
 * Refreshing more often is pointless, because each point covers at least a minute and each request
 * wakes the metrics service.
 */
const REFRESH_MS = 60_000

/** The subpath names the time range, as in `#operations/day`. */
export function Page({ subpath, isVisible }: PageProps) {
  const current = RANGES.includes(subpath) ? subpath : 'hour'

  return (
    <div class="page">
      <div class="page-head">
        <h2>Operations</h2>
        <nav class="ranges" aria-label="Time range">
          {RANGES.map((range) => (
            <a
              key={range}
              class={range === current ? 'button primary' : 'button'}
              href={pageAddress('operations', range)}
              aria-current={range === current ? 'true' : undefined}
            >
              Last {range}
            </a>
          ))}
        </nav>
      </div>
      <Metrics key={current} range={current} isActive={isVisible} />
    </div>
  )
}

/** The panels are in the order in which you would investigate an incident. */
function Metrics({ range, isActive }: { range: string; isActive: boolean }) {
  const metrics = useResource<DeploymentView>(`network/metrics?range=${range}`, { isActive })
  usePolling(metrics, REFRESH_MS)

  const { value, failure, loadedAtMs } = metrics

  return (
    <div class="page">
      <p class="empty" id="operations-state">
        {!value && !failure && 'Loading…'}
        {loadedAtMs && `The last ${range}, as of ${clock(loadedAtMs)}`}
      </p>
      <Problem id="operations-problem">
        {failure && `${failure.message} `}
        {isUnauthorized(failure) && <a href="#admin">Go to Administration</a>}
      </Problem>
      {value && (
        <>
          <AlertPanel {...value} />
          <GoalPanel {...value} />
          <CausePanel {...value} />
          <DeploymentHistoryPanel {...value} />
          <RegionPanel {...value} />
          <LinkPanel {...value} />
        </>
      )}
    </div>
  )
}
