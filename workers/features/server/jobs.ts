// Calls the backend's Durable Object, of which each network has one.

import type { BackendMember } from '../../../durable-objects/features/server/index.ts'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import { inOwnRegion } from '../../../protocol/core/edge/regions.ts'
import {
  decodeJobResult,
  encodeJob,
  type JobInput,
  type JobName,
  type JobResult,
} from '../../../protocol/features/server/jobs.ts'
import type { EdgeContext, Env, Namespace, Stub } from '../../core/feature.ts'
import { allowLongCalls } from '../../routing/object-calls.ts'

interface BackendEnv extends Env {
  readonly BACKENDS: Namespace<Stub<BackendMember>>
}

/** Passes an encoded job to the object, and resolves to its encoded outcome. */
export function forwardJob(c: EdgeContext, job: Uint8Array): Promise<Uint8Array> {
  const { BACKENDS } = allowLongCalls(c.env) as BackendEnv
  const name = roomObjectName(c.get('network'), 'backend')

  return BACKENDS.getByName(name, inOwnRegion(c.env)).run(job)
}

/** Has the backend do a job for a route. Rejects with the job's `WaypostError`. */
export async function runJob<Name extends JobName>(
  c: EdgeContext,
  name: Name,
  input: JobInput<Name>,
): Promise<JobResult<Name>> {
  return decodeJobResult<Name>(await forwardJob(c, encodeJob({ name, input })))
}
