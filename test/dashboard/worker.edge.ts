// The edge with the dashboard, as `waypost/edge` mounts it. The dashboard's files are in the
// binding DASHBOARD.

import { env } from 'cloudflare:workers'
import * as features from '../../workers/features.ts'
import { edgeWith } from '../../workers/mounted-edge.ts'

export { DhtShard, RelayMailbox, ServiceObject, SignalingRoom } from '../../workers/index.ts'

const { DASHBOARD } = env as unknown as { readonly DASHBOARD: string }

export default edgeWith(async () => JSON.parse(DASHBOARD), features)({ path: '/' })
