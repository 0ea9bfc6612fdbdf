"""Forward the stable addresses of services to their ready instances."""
