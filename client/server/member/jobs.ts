// The implementation of each job in protocol/server/jobs.ts.

import type { JobInput, JobName, JobResult } from '../../../protocol/server/jobs.ts'
import {
  compactDocument,
  deleteDocument,
  editDocument,
  readDocument,
  undeleteDocument,
} from './documents.ts'
import type { JobContext } from './job-context.ts'
import { sendToRoom, sendToUser } from './messages.ts'
import {
  grantRoomKey,
  revokeAllRoomKeys,
  revokeOneRoomKey,
  rotateRoomKeys,
} from './room-key-jobs.ts'
import { enrolUsers, findUnknownUsers } from './users.ts'

type Implementations = {
  readonly [Name in JobName]: (
    context: JobContext,
    input: JobInput<Name>,
  ) => Promise<JobResult<Name>>
}

export const JOBS: Implementations = {
  compactDocument,
  deleteDocument,
  editDocument,
  enrolUsers,
  findUnknownUsers,
  grantRoomKey,
  readDocument,
  revokeAllRoomKeys,
  rotateRoomKeys,
  sendToRoom,
  sendToUser,
  undeleteDocument,
  revokeOneRoomKey,
}
