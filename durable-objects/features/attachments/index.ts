// The services that store attachments and list them.

import type { ObjectFeature } from '../../core/feature.ts'
import { AttachmentIndex } from './attachment-index.ts'
import { StoredAttachment } from './stored-attachment.ts'

export const attachments: ObjectFeature = {
  name: 'attachments',
  services: { attachment: StoredAttachment, 'attachment-index': AttachmentIndex },
}
