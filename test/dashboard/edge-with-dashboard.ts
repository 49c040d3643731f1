// An edge that also serves the dashboard.

import { packedDashboard } from '../../scripts/build-dashboard.ts'
import { cheapNodeIds } from '../support/cheap-node-ids.ts'
import { type EdgeVars, LocalEdge } from '../support/local-edge.ts'

export async function startEdgeWithDashboard(vars: EdgeVars = {}): Promise<LocalEdge> {
  const DASHBOARD = JSON.stringify(await packedDashboard([cheapNodeIds]))
  return LocalEdge.start({ entry: 'test/dashboard/worker.edge.ts', vars: { ...vars, DASHBOARD } })
}
