// Written by `npm run migrations`.

/// <reference path="../../../../text-modules.d.ts" />
import step0 from './0000_blacklist.sql'

export const migrations = { name: 'admin/blacklist', steps: [step0] }
