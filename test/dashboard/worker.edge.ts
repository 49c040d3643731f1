// The edge with the dashboard, as `waypost/edge` mounts it.

import { deployment } from '../../durable-objects/core/deployment.ts'
import * as features from '../../workers/features.ts'
import { edgeWith } from '../../workers/mounted-edge.ts'

export { DhtShard, RelayMailbox, ServiceObject, SignalingRoom } from '../../workers/index.ts'

export default edgeWith(features, deployment)({ path: '/' })
