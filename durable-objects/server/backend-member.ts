// Runs the ordinary client for the application's server, and stores its keys, ratchets and outbox.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { encodeFailure } from '../../protocol/server/jobs.ts'
import { EdgeObject } from '../core/edge-object.ts'

export class BackendMember extends EdgeObject<object> {
  /** Does an encoded job, and resolves to its encoded outcome. */
  async run(_job: Uint8Array): Promise<Uint8Array> {
    return encodeFailure(new WaypostError('unsupported', 'the backend has no jobs yet'))
  }

  /** Called by the health route. */
  probe(): void {}
}
