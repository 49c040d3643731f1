// Written by `npm run migrations`.

/// <reference path="../../sql.d.ts" />
import step0 from './0000_mail.sql'

export const migrations = { name: 'mail', steps: [step0] }
