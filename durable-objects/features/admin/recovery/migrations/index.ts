// Written by `npm run migrations`.

/// <reference path="../../../../text-modules.d.ts" />
import step0 from './0000_recovery.sql'

export const migrations = { name: 'admin/recovery', steps: [step0] }
