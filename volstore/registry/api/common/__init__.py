"""What the resources share: views, schemas, pages and filters."""
