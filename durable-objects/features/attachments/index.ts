// The services that store attachments and enforce their budget.

import type { ObjectFeature } from '../../core/feature.ts'
import { AttachmentBudget } from './attachment-budget.ts'
import { StoredAttachment } from './stored-attachment.ts'

export const attachments: ObjectFeature = {
  name: 'attachments',
  services: { attachment: StoredAttachment, 'attachment-budget': AttachmentBudget },
}
