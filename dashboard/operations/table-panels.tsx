// The tables that break the deployment's metrics down by cause, by region and by kind of link.

import { count, duration, latency, percent, UNKNOWN } from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'
import { regionName } from '../regions.ts'
import { Panel } from '../ui/panel.tsx'
import { Table } from '../ui/table.tsx'

const CAUSES_SHOWN = 6

export function CausePanel(metrics: DeploymentView) {
  return (
    <Panel id="operations-causes" title="Causes">
      <div class="causes">
        <CauseTable title="Failed routes" causes={metrics.failedRoutes} />
        <CauseTable title="Failed object classes" causes={metrics.failedClasses} />
        <CauseTable title="Refusals, whole edge" causes={metrics.refusals} />
        <CauseTable title="Client errors" causes={metrics.clientErrors} />
      </div>
    </Panel>
  )
}

function CauseTable({ title, causes }: { title: string; causes: DeploymentView['refusals'] }) {
  const rows = causes.slice(0, CAUSES_SHOWN)
  const others = causes.slice(CAUSES_SHOWN).reduce((sum, cause) => sum + cause.count, 0)
  if (others > 0) {
    rows.push({ name: 'Others', count: others })
  }

  return (
    <Table
      label={title}
      rows={rows}
      columns={[
        { heading: title, cell: (cause) => cause.name },
        { heading: 'Count', cell: (cause) => count(cause.count) },
      ]}
    />
  )
}

export function RegionPanel({ regions }: DeploymentView) {
  return (
    <Panel id="operations-regions" title="Regions">
      <Table
        label="Metrics by region"
        rows={regions}
        columns={[
          { heading: 'Region', cell: ({ region }) => regionWithCode(region) },
          { heading: 'Requests', cell: ({ requests }) => count(requests) },
          { heading: 'Error rate', cell: ({ errors }) => percent(errors) },
          { heading: 'Edge latency (p95)', cell: ({ edgeRttMs }) => latency(edgeRttMs) },
          { heading: 'Availability', cell: ({ availability }) => percent(availability) },
          { heading: 'Message loss', cell: ({ loss }) => percent(loss) },
        ]}
      />
    </Panel>
  )
}

function regionWithCode(region: string): string {
  return region === 'unknown' ? regionName(region) : `${regionName(region)} (${region})`
}

export function LinkPanel({ pairs, paths }: DeploymentView) {
  return (
    <Panel id="operations-links" title="Links">
      <div class="causes">
        <Table
          label="Links between regions"
          rows={pairs}
          columns={[
            {
              heading: 'Between',
              cell: ({ regions }) => [...new Set(regions)].map(regionName).join(' and '),
            },
            { heading: 'Latency (p95)', cell: ({ rttMs }) => latency(rttMs) },
            { heading: 'Samples', cell: ({ samples }) => count(samples) },
          ]}
        />
        <Table
          label="Links by path"
          rows={paths}
          columns={[
            { heading: 'Path', cell: ({ path }) => path },
            { heading: 'Share', cell: ({ share }) => percent(share) },
            {
              heading: 'Mean duration',
              cell: ({ meanSeconds }) =>
                meanSeconds === null ? UNKNOWN : duration(meanSeconds * 1_000),
            },
          ]}
        />
      </div>
    </Panel>
  )
}
