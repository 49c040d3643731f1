// Written by `npm run migrations`.

/// <reference path="../../text-modules.d.ts" />
import step0 from './0000_mail.sql'

export const migrations = { name: 'mail', steps: [step0] }
