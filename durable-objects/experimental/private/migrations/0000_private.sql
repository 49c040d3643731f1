CREATE TABLE `hops` (
	`id` text PRIMARY KEY NOT NULL,
	`renewed_at_ms` integer NOT NULL,
	`hop` text NOT NULL,
	`stored` text NOT NULL
) WITHOUT ROWID;
--> statement-breakpoint
CREATE TABLE `rounds` (
	`one` integer PRIMARY KEY NOT NULL,
	`at_ms` integer NOT NULL,
	`hops` text NOT NULL,
	`frozen_at_ms` integer NOT NULL,
	`seen_at_ms` text NOT NULL
);
