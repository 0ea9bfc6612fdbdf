"""Jobs: services, batch arrays and schedules that the leading master keeps running."""
