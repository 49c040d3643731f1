// The types of load-backend-client.js.

import type { BackendHost, JobRunner } from '../../../protocol/features/server/backend-host.ts'

export declare function loadBackendClient(host: BackendHost): Promise<JobRunner>
