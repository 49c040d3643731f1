// An edge that also serves the dashboard.

import { dashboardFiles, writeDashboardAssets } from '../../scripts/build-dashboard.ts'
import { cheapNodeIds } from '../support/clients/cheap-node-ids.ts'
import { type EdgeOptions, type EdgeVars, LocalEdge } from '../support/servers/local-edge.ts'

export async function startEdgeWithDashboard(
  vars: EdgeVars = {},
  options: EdgeOptions = {},
): Promise<LocalEdge> {
  const files = await dashboardFiles({ plugins: [cheapNodeIds] })

  return LocalEdge.start({
    entry: 'test/dashboard/worker.edge.ts',
    vars,
    writeAssets: (folder) => writeDashboardAssets(folder, files),
    ...options,
  })
}
