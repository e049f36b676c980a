//! Runs restic and rclone for the backups of a cluster.
